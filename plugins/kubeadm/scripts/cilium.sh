# Installs the Gateway API and Cilium, and before them Cilium's program if it's missing.
address=$1 version=$2 gateway=$3 pods=$4
export KUBECONFIG=/etc/kubernetes/admin.conf

if ! command -v cilium > /dev/null; then
  download=$(mktemp -d)
  trap 'rm -rf "$download"' EXIT
  cd "$download" || exit
  file=cilium-linux-$(dpkg --print-architecture).tar.gz
  from=https://github.com/cilium/cilium-cli/releases/latest/download
  curl -fsSL --retry 3 --remote-name-all "$from/$file" "$from/$file.sha256sum"
  sha256sum --check --quiet "$file.sha256sum"
  tar -xzf "$file" cilium
  install -m 755 cilium /usr/local/bin/cilium
fi
releases=https://github.com/kubernetes-sigs/gateway-api/releases/download
kubectl apply --server-side -f "$releases/$gateway/standard-install.yaml"
cilium install --version "$version" --set kubeProxyReplacement=true --set gatewayAPI.enabled=true \
  --set "k8sServiceHost=$address" --set k8sServicePort=6443 --set "ipam.operator.clusterPoolIPv4PodCIDRList={$pods}"
