# Prints the namespaces with pods of the owner: neither the system's nor those of add-ons.
pods=$(/snap/bin/microk8s kubectl get pods --all-namespaces --no-headers) || exit
addons='ingress|container-registry|openebs|metallb-system|cert-manager|observability|gpu-operator-resources'
printf '%s\n' "$pods" | cut -d ' ' -f 1 | sort -u | grep . | grep -vxE "kube-system|$addons" || true
