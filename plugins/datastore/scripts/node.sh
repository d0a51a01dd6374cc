# Describes a node of a cluster, and copies its datastore and its keys. $0 is the verb.
set -eu
umask 077
PATH=$PATH:/usr/local/bin
microk8s=/var/snap/microk8s/current
backend=$microk8s/var/kubernetes/backend
k3s=/var/lib/rancher/k3s/server

has() { command -v "$1" > /dev/null; }

fail() {
  printf '%s\n' "$*" >&2
  exit 1
}

# Prints lines of a key and a value. `store` says where the node has the objects, and is missing on a worker.
facts() {
  if [ -d $microk8s/args ] || [ -d $backend ]; then
    echo "kind microk8s"
    sed -n 's/^version: */version /p' /snap/microk8s/current/meta/snap.yaml 2> /dev/null || :
    if [ -e $microk8s/var/lock/clustered.lock ]; then :
    elif [ -e $microk8s/var/lock/no-k8s-dqlite ]; then echo "store other"
    else echo "store dqlite"; fi
    [ -z "$(find $backend/ -name 'snapshot-*' -o -name '0*-0*' -o -name 'open-*' 2> /dev/null)" ] || echo "has-log yes"
  elif has k3s; then
    echo "kind k3s"
    k3s --version | sed -n 's/^k3s version \([^ ]*\).*/version \1/p'
    if [ -d $k3s/db/etcd/member ]; then echo "store etcd"
    elif [ -e $k3s/db/state.db ]; then echo "store sqlite"
    elif [ ! -e /etc/systemd/system/k3s-agent.service ]; then echo "store other"; fi
  elif [ -e /etc/kubernetes/kubelet.conf ]; then
    echo "kind kubeadm"
    kubeadm version --output=short 2> /dev/null | sed 's/^/version /'
    # A renewed certificate keeps its key.
    if key=$(openssl x509 -noout -pubkey -in /etc/kubernetes/pki/ca.crt 2> /dev/null); then
      echo "authority $(echo "$key" | sha256sum | cut -c 1-16)"
    fi
    if [ -e /etc/kubernetes/manifests/etcd.yaml ] || [ -e /etc/kubernetes/runbook-stopped/etcd.yaml ]; then echo "store etcd"
    elif [ -e /etc/kubernetes/manifests/kube-apiserver.yaml ]; then echo "store other"; fi
  fi
  for tool in python3 etcdctl; do ! has $tool || echo "tool $tool"; done
  echo "end yes"
}

# Prints the paths without which the node can't use its datastore: KIND
key_paths() {
  case $1 in
    microk8s) printf '%s\n' $microk8s/certs $microk8s/credentials $microk8s/args $backend/cluster.crt $backend/cluster.key ;;
    k3s) printf '%s\n' $k3s/manifests /var/lib/rancher/k3s/agent/etc/containerd/config*.tmpl ;; # k3s.py adds more
    kubeadm)
      printf '%s\n' /etc/kubernetes /etc/default/kubelet /etc/keepalived/keepalived.conf
      printf '/var/lib/kubelet/%s\n' config.yaml instance-config.yaml kubeadm-flags.env pki ;;
  esac
  cat $microk8s/args/kube-apiserver /etc/kubernetes/manifests/kube-apiserver.yaml 2> /dev/null |
    sed -nE 's,.*--(encryption-provider-config|audit-policy-file|[a-z-]*(config|config-file))=(/[^ "]+).*,\3,p'
}

# Prints the names of dqlite's files.
list_log() { find $backend/ -maxdepth 1 -type f ! -name 'tmp-*' ! -name 'corrupt-*' ! -name '.*' | sort; }

# Copies the files of a running dqlite, and notes how far its leader was. It renames and removes some now and then.
copy_log() {
  shell=/snap/microk8s/current/bin/dqlite query='SELECT coalesce(max(id), 0) FROM kine'
  (cd $backend && timeout 60 $shell -s file://cluster.yaml -c cluster.crt -k cluster.key k8s "$query") > "$1/../leader" ||
    fail "the cluster doesn't serve, so nothing says that this node has its newest objects"
  for _ in 1 2 3 4 5; do
    sleep 1
    names=$(list_log)
    rm -f "$1"/*
    # shellcheck disable=SC2086 # dqlite's names have no blanks.
    if cp -p --sparse=always $names "$1" && [ "$names" = "$(list_log)" ]; then return; fi
  done
  fail "the files in $backend can't be copied"
}

# Makes a new folder with the keys, and with what needs no other program: FOLDER KIND STORE
copy() {
  rm -rf "$1"
  mkdir -p "$1/datastore"
  printf 'path\t%s\n' "$1" > "$1/manifest"
  [ "$3" != dqlite ] || copy_log "$1/datastore"
  [ "$2" != k3s ] || cp -L $k3s/token "$1/datastore/token"
  [ "$2" != k3s ] || [ ! -e /etc/rancher/k3s/registries.yaml ] || cp -L /etc/rancher/k3s/registries.yaml "$1/datastore"
  key_paths "$2" | while IFS= read -r path; do [ ! -e "$path" ] || printf '%s\n' "${path#/}"; done |
    tar -C / --exclude=etc/kubernetes/tmp --hard-dereference -cf "$1/keys.tar" -T -
}

# Saves etcd and the machine configurations of Talos: FOLDER TALOSCONFIG "CONTROL..." "WORKER..."
copy_talos() {
  has talosctl || fail "talosctl is missing here"
  config=${2:-$(getent passwd "${SUDO_USER:-${DOAS_USER:-root}}" | cut -d : -f 6)/.talos/config}
  rm -rf "$1"
  mkdir -p "$1/datastore"
  printf 'path\t%s\n' "$1" > "$1/manifest"
  cp -L "$config" "$1/datastore/talosconfig"
  talos() { timeout 600 talosctl --talosconfig "$config" "$@"; }
  for through in $3 ''; do
    [ -n "$through" ] || fail "etcd has a leader on none of $3"
    # A member that is cut off would give a snapshot, but no list.
    ! talos -e "$through" -n "$through" etcd members > /dev/null || break
  done
  talos -e "$through" -n "$through" etcd snapshot "$1/datastore/etcd.db" > /dev/null
  for node in $3 $4; do
    talos -e "$through" -n "$node" get machineconfig v1alpha1 -o 'jsonpath={.spec}' > "$1/datastore/$node.yaml" ||
      rm "$1/datastore/$node.yaml"
  done
}

case $0 in
  facts) facts ;;
  copy) copy "$@" ;;
  copy-talos) copy_talos "$@" ;;
  remove) rm -rf "$1" ;;
  *) exit 2 ;;
esac
