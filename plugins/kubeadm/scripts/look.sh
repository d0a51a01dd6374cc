# Reports on a machine and its cluster. $0 is the verb.
etc=/etc/kubernetes unfinished=/etc/kubernetes/unfinished

# Asks the API server of this very machine, whoever holds the shared address.
ctl() {
  kubectl --kubeconfig $etc/admin.conf --server https://127.0.0.1:6443 --tls-server-name kubernetes \
    --request-timeout 10s "$@"
}

# An API server that has just started isn't ready for some seconds.
answers() {
  [ -e $etc/admin.conf ] || return 1
  for pause in 1 2 3; do
    [ "$(ctl get --raw /readyz 2> /dev/null)" != ok ] || return 0
    sleep "$pause"
  done
  return 1
}

cluster_id() {
  sha256sum < $etc/pki/ca.crt 2> /dev/null | cut -c1-16
}

case $0 in
  state)
    for path in $etc/admin.conf $etc/kubelet.conf $etc/manifests/kube-apiserver.yaml /var/lib/etcd/member; do
      [ ! -e "$path" ] || echo "data $path"
    done
    [ ! -e $etc/pki/ca.crt ] || echo "cluster $(cluster_id)"
    # An old mark says nothing about the data of today.
    [ -z "$(find $unfinished -mmin -60 2> /dev/null)" ] || echo unfinished
    ! answers || echo answers
    ! ip -o addr | grep -qF " $1/" || echo shared ;;
  nodes) ctl get nodes --output json ;;
  daemonsets) ctl get daemonsets --all-namespaces --output name ;;
  # Prints the taint $2 if the node $1 has it.
  taint)
    keys=$(ctl get node "$1" --output 'jsonpath={.spec.taints[*].key}') || exit
    case " $keys " in *" $2 "*) echo "$2" ;; esac ;;
  made) [ ! -e $unfinished ] && answers ;;
  joined) [ ! -e $unfinished ] && [ -e $etc/kubelet.conf ] && { [ -z "$1" ] || [ "$(cluster_id)" = "$1" ]; } ;;
  listed) ctl get node "$1" --output name ;;
  # Only an API server of this machine's cluster has a certificate from its authority.
  reached)
    curl --silent --show-error --max-time 5 --noproxy '*' --cacert $etc/pki/ca.crt \
      --resolve "kubernetes:6443:$1" https://kubernetes:6443/readyz ;;
  address) ip -o route get "$1" | sed -n 's/.* src \([^ ]*\).*/\1/p' ;;
  key) [ -e $etc/pki/etcd/server.key ] ;;
  room) [ -e /var/lib/etcd/member ] ;;
  # A certificate is renewed 90 days before its end.
  valid)
    cd $etc/pki/etcd && openssl x509 -checkend 7776000 -noout -in server.crt &&
      openssl verify -CAfile ca.crt server.crt &&
      openssl x509 -noout -checkip "$1" -in server.crt | grep -q 'does match' &&
      [ "$(openssl x509 -noout -pubkey -in server.crt)" = "$(openssl pkey -in server.key -pubout)" ] ;;
  request)
    openssl req -new -key $etc/pki/etcd/server.key -subj "/CN=$1" \
      -addext "subjectAltName=DNS:localhost,DNS:$1,IP:127.0.0.1,IP:$2" -addext extendedKeyUsage=serverAuth,clientAuth ;;
  # The authority's key stays on this machine. The certificate lasts 10 years, as kubeadm's authority does.
  sign)
    request=$(mktemp -p /run)
    trap 'rm -f "$request"' EXIT
    cat > "$request"
    openssl x509 -req -days 3650 -in "$request" -CA $etc/pki/etcd/ca.crt -CAkey $etc/pki/etcd/ca.key \
      -set_serial "0x$(openssl rand -hex 16)" -copy_extensions copy ;;
  *) exit 2 ;;
esac
