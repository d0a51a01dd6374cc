# Asks the API server of the k3s on this machine, or changes an object there. $0 is the verb.
PATH=$PATH:/usr/local/bin

kubectl() {
  k3s kubectl --request-timeout=30s "$@"
}

node_name() {
  settings=/etc/rancher/k3s/config.yaml
  {
    uname -n
    sed -n "s/^[\"']*node-name[\"']*: *[\"']*\([^\"' ]*\).*/\1/p" $settings $settings.d/*.yaml 2> /dev/null || true
  } | tail -n 1 | tr '[:upper:]' '[:lower:]'
}

# Prints the times of the restore in the folder $1, of its backup, of the cluster's creation and of this node's report.
report() {
  node=$(node_name)
  echo "node $node"
  mark=$1/server/restored
  echo "restored $(date -u -r "$mark" +%Y-%m-%dT%H:%M:%S)"
  seconds=$(sed -n 's/.* \([0-9][0-9]*\)$/\1/p' "$mark")
  [ -z "$seconds" ] || echo "saved $(date -u -d "@$seconds" +%Y-%m-%dT%H:%M:%S)"
  [ "$(kubectl get --raw=/readyz)" = ok ] || exit 1
  # At each start, k3s writes to its data folder.
  [ -z "$(find "$1/server/" -type f -newer "$mark" | head -n 1)" ] || echo "used yes"
  created=$(kubectl get namespace kube-system '--output=jsonpath={.metadata.creationTimestamp}') || exit 1
  echo "created $created"
  echo "reported $(kubectl --namespace=kube-node-lease get lease "$node" '--output=jsonpath={.spec.renewTime}')"
}

case $0 in
  report) report "$1" ;;
  forget-password) kubectl --namespace=kube-system delete secret "$1.node-password.k3s" --ignore-not-found ;;
  # The first line is this node's name. Each further one has a node and the keys of its taints.
  nodes)
    node_name
    kubectl get nodes '--output=jsonpath={range .items[*]}{.metadata.name} {.spec.taints[*].key}{"\n"}{end}' ;;
  remove) kubectl delete node "$1" --ignore-not-found ;;
  untaint) kubectl taint node "$1" "$2-" ;;
  *) exit 2 ;;
esac
