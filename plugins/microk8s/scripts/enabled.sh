# Succeeds if an add-on is on. `microk8s enable` says nothing by its exit code.
[ "$(/snap/bin/microk8s status --addon "$1")" = enabled ]
