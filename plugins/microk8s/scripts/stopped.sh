# Succeeds if somebody has stopped MicroK8s.
/snap/bin/microk8s status --format short | grep -q 'try microk8s start'
