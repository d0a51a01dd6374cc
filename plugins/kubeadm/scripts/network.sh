# Reports on a machine's network, and on those who use the shared address. $0 is the verb.
keepalived=/etc/keepalived/keepalived.conf

# Succeeds if the address $1 accepts a connection on the port $2.
accepts() {
  timeout 2 bash -c ': < "/dev/tcp/$0/$1"' "$1" "$2" 2> /dev/null
}

case $0 in
  facts)
    routes=$(ip -4 route show) || exit
    printf '%s\n' "$routes" | sed 's/^/route /'
    if [ -e $keepalived ]; then
      echo keepalived
      ! grep -qwF "$1" $keepalived || echo shares
      awk '$1 == "virtual_router_id" { print "router-id", $2 }' $keepalived
    fi
    ! systemctl is-active --quiet keepalived || echo keepalived-runs
    ! systemctl is-active --quiet containerd || echo containerd-runs
    ! command -v kubeadm > /dev/null || echo "kubeadm $(kubeadm version --output short)"
    sed -n 's|^ *server: https://|endpoint |p' /etc/kubernetes/admin.conf 2> /dev/null || true ;;
  # The owner of an address answers ARP, also behind a firewall.
  owner)
    route=$(ip route get "$1" 2>&1) || { echo elsewhere; exit; }
    case $route in *' via '*) echo elsewhere; exit ;; esac
    ip neigh flush to "$1"
    if accepts "$1" 6443; then echo cluster; exit; fi
    neighbour=$(ip neigh show to "$1") || exit
    printf '%s\n' "$neighbour" | grep -o 'lladdr [^ ]*' || echo free ;;
  # Each keepalived announces its number every second. The exit code is 124 if nobody has the number $1.
  listen) timeout 4 tcpdump -Z root -Q in -i "$2" -n -c 1 "ip proto 112 and ip[21] = $1" > /dev/null ;;
  *) exit 2 ;;
esac
