# Stops and starts a member. $0 is the verb, $1 the text of in-use.sh, and $2 the data folder.
set -eu
eval "$1"
data=$2
manifests=/etc/kubernetes/manifests
stopped=/etc/kubernetes/runbook-stopped
# The API server and the controllers stop with etcd, so that they forget what they have cached.
pods='kube-apiserver kube-controller-manager kube-scheduler etcd'

has_pod() { [ -e $manifests/etcd.yaml ] || [ -e $stopped/etcd.yaml ]; }

# Moves the manifests of the static pods: FROM TO
move_pods() {
  mkdir -p $stopped
  for pod in $pods; do
    [ ! -e "$1/$pod.yaml" ] || mv "$1/$pod.yaml" "$2/"
  done
  sync "$1" "$2"
}

is_started() {
  if has_pod; then [ -e $manifests/etcd.yaml ]; return; fi
  case $(systemctl is-active etcd) in active | activating) ;; *) return 1 ;; esac
}

is_stopped() { ! is_started && [ -z "$(user_of "$data")" ]; }

stop() {
  if has_pod; then move_pods $manifests $stopped; else systemctl stop etcd; fi
  for _ in $(seq 180); do
    ! is_stopped || return 0
    sleep 1
  done
  echo "etcd doesn't stop: $(user_of "$data") still has the files in $data open" >&2
  exit 1
}

start() {
  if has_pod; then
    move_pods $stopped $manifests
    systemctl restart kubelet
    return
  fi
  systemctl reset-failed etcd 2> /dev/null || true
  # The unit would wait for the other members.
  systemctl start --no-block etcd
  for _ in $(seq 30); do
    ! is_started || return 0
    sleep 1
  done
  echo "etcd doesn't start: see journalctl -u etcd" >&2
  exit 1
}

case $0 in
  stop) stop ;;
  start) start ;;
  is-stopped) is_stopped ;;
  is-started) is_started ;;
  *) exit 2 ;;
esac
