# Succeeds if the cluster knows a node.
/snap/bin/microk8s kubectl get node "$1" --output name | grep -q '^node/'
