# Succeeds unless somebody has stopped MicroK8s.
if /snap/bin/microk8s status --format short | grep -q 'try microk8s start'; then exit 1; fi
