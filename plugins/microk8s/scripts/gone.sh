# Succeeds if the cluster has forgotten a node. Only the API server can tell.
nodes=$(/snap/bin/microk8s kubectl get nodes --output name) || exit 2
printf '%s\n' "$nodes" | grep -q '^node/' || exit 2
! printf '%s\n' "$nodes" | grep -qx "node/$1"
