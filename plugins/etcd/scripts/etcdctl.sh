# Talks to a running etcd. $0 is the verb, and $1 the endpoint, or empty for the host's own.
endpoint=$1
shift
export ETCDCTL_API=3

kubeadm=/etc/kubernetes/pki/etcd
k3s=/var/lib/rancher/k3s/server/tls/etcd
certificates=
if [ -e $kubeadm/ca.crt ]; then
  certificates="--cacert=$kubeadm/ca.crt --cert=$kubeadm/server.crt --key=$kubeadm/server.key"
elif [ -e $k3s/server-ca.crt ]; then
  certificates="--cacert=$k3s/server-ca.crt --cert=$k3s/client.crt --key=$k3s/client.key"
fi
[ -n "$endpoint" ] || endpoint=http${certificates:+s}://127.0.0.1:2379

container=
if ! command -v etcdctl > /dev/null; then
  container=$(crictl ps --quiet --name '^etcd$' 2> /dev/null | head -n 1)
  if [ -z "$container" ]; then
    echo "etcdctl is missing, and no container of etcd runs here: install etcd-client" >&2
    exit 127
  fi
fi

# Runs etcdctl on the host, or else in etcd's container.
ctl() {
  # shellcheck disable=SC2086 # The certificates are several options.
  ${container:+crictl exec "$container"} etcdctl --endpoints="$endpoint" $certificates "$@"
}

# Sets $member to the line of the member with this peer address, which is empty if there is none.
find_member() {
  members=$(ctl member list) || exit 2
  member=$(printf '%s\n' "$members" | grep -F ", $1,")
}

# Repeats a change of the members for a minute, since etcd refuses it for some seconds after a member has started.
retry() {
  tries=0
  until answer=$(ctl "$@" 2>&1); do
    tries=$((tries + 1))
    if [ $tries -ge 20 ] || ! printf '%s\n' "$answer" | grep -qE 'unhealthy cluster|in sync with leader'; then
      printf '%s\n' "$answer" >&2
      exit 1
    fi
    sleep 3
  done
  printf '%s\n' "$answer"
}

# Drops the history before a revision, and waits until this member has done so, even if it was asked before.
compact() {
  answer=$(ctl --command-timeout=10m compact --physical "$1" 2>&1) && return
  case $answer in *'has been compacted'*) return 0 ;; esac
  printf '%s\n' "$answer" >&2
  exit 1
}

# Writes a key through each of these endpoints, and deletes it again.
test_writes() {
  for endpoint; do
    ctl put runbook-write-test ok && ctl del runbook-write-test || exit 1
  done
}

# Prints the name of the hidden file in which a snapshot's revision, number of keys and marks are noted.
note_of() { echo "${1%/*}/.${1##*/}.keys"; }

# Prints words that tell one cluster from another: the UID of Kubernetes' own namespace, or checksums of the oldest keys.
marks() {
  namespace=$(ctl get /registry/namespaces/kube-system --consistency=s --print-value-only | tr -d '\0')
  printf '%s\n' "$namespace" | grep -aoE '[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}' | head -n 1 | grep . && return
  oldest=$(ctl get '' --prefix --keys-only --sort-by=CREATE --limit=16 --consistency=s -w json) || exit
  printf '%s\n' "$oldest" | grep -oE '"key":"[^"]*","create_revision":[0-9]+' |
    while read -r key; do echo "$key" | cksum | cut -d ' ' -f 1; done
}

# Prints what is known of the snapshot at a path, if there is one.
describe() {
  [ -s "$1" ] || return 0
  echo "exists yes"
  { ${container:+crictl exec "$container"} etcdutl snapshot status "$1" -w json || ctl snapshot status "$1" -w json; } 2> /dev/null |
    sed 's/^/status /'
  [ ! -e "$(note_of "$1")" ] || sed 's/^/noted /' "$(note_of "$1")"
}

# Saves a snapshot, unless the member is cut off from its cluster. Without a limit, etcdctl waits for ever on a dead one.
save_current() {
  if ! ctl --command-timeout=20s get runbook-write-test --consistency=l > /dev/null; then
    echo "etcd doesn't serve here, so nothing says that this member has the newest keys" >&2
    exit 1
  fi
  ctl --command-timeout=10m snapshot save "$1"
}

# Saves a snapshot, and its note: PATH NOTE. It also works without a quorum.
save() {
  ctl --command-timeout=10m snapshot save "$1" && echo "$2" > "$(note_of "$1")" && sync "$(note_of "$1")" "${1%/*}/"
}

case $0 in
  run) ctl "$@" ;;
  count) ctl get "$1" --prefix --keys-only --limit=1 --consistency="$2" -w json ;;
  marks) marks ;;
  describe) describe "$1" ;;
  save-current) save_current "$1" ;;
  save) save "$1" "$2" ;;
  listed) find_member "$1" ;;
  voter) find_member "$1" && [ "${member##*, }" = false ] ;;
  gone) ! find_member "$1" ;;
  add) retry member add "$2" --learner --peer-urls="$1" ;;
  promote | remove) find_member "$1"; retry member "$0" "$(echo "${member%%,*}" | tr -d ' ')" ;;
  compacted) ctl get runbook-write-test --rev=$(($1 - 1)) 2>&1 | grep -q 'has been compacted' ;;
  compact) compact "$1" ;;
  defragment) compact "$1" && ctl --command-timeout=10m defrag ;;
  disarm) ctl alarm disarm && test_writes "$@" ;;
  *) exit 2 ;;
esac
