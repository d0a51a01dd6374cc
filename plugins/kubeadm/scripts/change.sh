# Changes a machine's part in a cluster. $0 is the verb. While kubeadm works, a mark says that its data aren't in use.
etc=/etc/kubernetes unfinished=/etc/kubernetes/unfinished

ctl() {
  kubectl --kubeconfig $etc/admin.conf --server https://127.0.0.1:6443 --tls-server-name kubernetes \
    --request-timeout 30s "$@"
}

# Leaves the folder of the network plugins in place, since containerd would stop watching it.
clean() {
  kubeadm reset --force
  rm -rf /etc/cni/net.d/* $unfinished
}

api_version() {
  kubeadm config print join-defaults | grep -m 1 '^apiVersion: '
}

# This phase takes a version only from a configuration. Without one, it asks the internet.
upload_certs() {
  printf '%s\nkind: ClusterConfiguration\nkubernetesVersion: %s\n' "$(api_version)" \
    "$(kubeadm version --output short)" | kubeadm init phase upload-certs --upload-certs --config /dev/stdin
}

# Removes what an interrupted attempt has left, and sets the mark.
begin() {
  if [ -e $unfinished ]; then
    if [ -e $etc/kubelet.conf ] && [ -z "$(find $unfinished -mmin -60)" ]; then
      echo "kubeadm broke off here more than an hour ago, and its data may be in use by now:" \
        "if not, run \`kubeadm reset\`" >&2
      exit 1
    fi
    clean
  fi
  mkdir -p $etc
  : > $unfinished
}

create_cluster() {
  address=$1
  shift
  case $address in *:*) address="[$address]" ;; esac
  # kubeadm creates CoreDNS last. If that is there, only the mark was left.
  if [ ! -e $unfinished ] || ! ctl get --namespace kube-system deployment coredns --output name; then
    begin
    # Without a version, it asks the internet for one. Tokens and keys are made when a machine joins.
    kubeadm init --control-plane-endpoint "$address:6443" --kubernetes-version "$(kubeadm version --output short)" \
      --skip-token-print "$@"
  fi
  rm -f $unfinished
}

# Prints the endpoint, a token, the authority's hash and, unless $1 is `worker`, the key of the certificates.
invite() {
  key=
  [ "$1" = worker ] || key=$(upload_certs | tail -n 1 | grep -xE '[0-9a-f]{64}')
  # kubeadm join ENDPOINT --token TOKEN --discovery-token-ca-cert-hash HASH
  command=$(kubeadm token create --ttl 15m --print-join-command | grep '^kubeadm join ')
  # shellcheck disable=SC2086 # It's split into its words.
  set -- $command
  echo "$3 $5 $7 $key"
}

join_cluster() {
  read -r endpoint token hash key || true
  # No machine may join under the name of a ready node, and the cluster takes a minute to miss this one's kubelet.
  pause=0
  [ ! -e $unfinished ] || [ ! -e $etc/kubelet.conf ] || pause=60
  begin
  sleep $pause
  # Every user could read the token in an argument. This file is in memory, and private.
  config=$(mktemp -p /run)
  trap 'rm -f "$config"' EXIT
  {
    api_version
    printf 'kind: JoinConfiguration\ndiscovery:\n  bootstrapToken:\n'
    printf '    apiServerEndpoint: "%s"\n    token: "%s"\n    caCertHashes: ["%s"]\n' "$endpoint" "$token" "$hash"
    [ -z "$key" ] || printf 'controlPlane:\n  certificateKey: "%s"\n' "$key"
  } > "$config"
  kubeadm join --config "$config"
  rm -f $unfinished
}

# Keeps the data of a removed member of etcd beside their folder, or in it if it's a disk of its own.
move_member_aside() {
  folder=/var/lib/etcd seconds=0
  while ls -l /proc/[0-9]*/fd 2> /dev/null | grep -qF " -> $folder/member/"; do
    seconds=$((seconds + 1))
    if [ $seconds -ge 120 ]; then
      echo "etcd doesn't stop, although its manifest is gone: look at \`journalctl -u kubelet\`" >&2
      exit 1
    fi
    sleep 1
  done
  ! mountpoint -q $folder 2> /dev/null || folder=$folder/member
  aside=$folder.undone-$(date +%s)
  if [ -e $folder ]; then
    mv $folder "$aside"
    echo "note: $folder was moved aside to $aside"
  fi
}

# Keeps the data of etcd and their keys, which kubeadm would delete.
keep_data() {
  [ -e /var/lib/etcd/member ] || return 0
  aside=/var/lib/etcd.undone-$(date +%s)
  mkdir -m 700 "$aside"
  cp -a $etc "$aside/kubernetes"
  # Hard links get what etcd writes until it has stopped. From a disk of its own, it has to be a copy.
  if ! cp -al /var/lib/etcd/member "$aside/" 2> /dev/null; then
    rm -rf "$aside/member"
    cp -a /var/lib/etcd/member "$aside/"
  fi
  echo "note: the data of etcd and $etc were moved aside to $aside"
}

case $0 in
  init) create_cluster "$@" ;;
  invite) invite "$1" ;;
  again) begin ;;
  join) join_cluster ;;
  key)
    mkdir -p $etc/manifests $etc/pki/etcd
    umask 077
    openssl ecparam -name prime256v1 -genkey -noout -out $etc/pki/etcd/server.new
    sync $etc/pki/etcd/server.new
    mv $etc/pki/etcd/server.new $etc/pki/etcd/server.key ;;
  room) umask 077; mkdir -p /var/lib/etcd/member ;;
  aside) move_member_aside ;;
  forget) ctl delete node --ignore-not-found "$1" ;;
  untaint) ctl taint node "$1" "$2:NoSchedule-" ;;
  taint) ctl taint node "$1" "$2:NoSchedule" ;;
  reset) keep_data; clean ;;
  *) exit 2 ;;
esac
