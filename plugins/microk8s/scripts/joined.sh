# Succeeds if this machine is in the same cluster as the node $1. Workers have nobody to ask.
[ -e /var/snap/microk8s/current/var/lock/clustered.lock ] || /snap/bin/microk8s kubectl get node "$1" --output name | grep -q '^node/'
