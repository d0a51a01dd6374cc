# Looks at a machine of a Kubernetes cluster. $0 is the verb.
PATH=$PATH:/snap/bin:/usr/local/bin
admin=/etc/kubernetes/admin.conf

# Runs kubectl against this machine's own API server, with its own login: MicroK8s and k3s answer nobody else.
ask() {
  distribution=$1
  shift
  case $distribution in
    microk8s | k3s) timeout 30 "$distribution" kubectl "$@" ;;
    kubeadm)
      [ -e $admin ] &&
        timeout 30 kubectl --kubeconfig $admin --server https://127.0.0.1:6443 --tls-server-name kubernetes "$@"
      ;;
    *) return 2 ;;
  esac
}

# Prints the distribution whose API server is ready here. Unknown ones can only be asked without a login.
serves() {
  for known in microk8s k3s kubeadm; do
    [ "$(ask $known get --raw=/readyz 2> /dev/null)" != ok ] || { echo "serves $known"; return; }
  done
  [ "$(curl -fsk --max-time 10 https://127.0.0.1:6443/readyz 2> /dev/null)" != ok ] || echo 'serves other'
}

case $0 in
  state)
    echo "hostname $(uname -n)"
    echo "boot $(cat /proc/sys/kernel/random/boot_id)"
    ip -o addr show scope global | awk '{ sub("/.*", "", $4); print "address", $4 }'
    [ ! -e /etc/kubernetes/manifests/etcd.yaml ] || echo etcd
    serves
    ;;
  nodes) ask "$1" get nodes --output json ;;
  *) exit 2 ;;
esac
