# Reports on a machine's network, and on those who use the shared address. $0 is the verb.
keepalived=/etc/keepalived/keepalived.conf

# Succeeds if the address $1 accepts a connection on the port $2.
accepts() {
  timeout 2 bash -c ': < "/dev/tcp/$0/$1"' "$1" "$2" 2> /dev/null
}

# Prints the number in each announcement of VRRP that arrives within 4 seconds at the interface with the address $1.
# A fresh Debian or Ubuntu has Perl, but no tcpdump.
listen() {
  perl -MSocket=:DEFAULT,IPPROTO_IP,IP_ADD_MEMBERSHIP -e '
    socket(my $vrrp, AF_INET, SOCK_RAW, 112) or die "$!\n";
    setsockopt($vrrp, IPPROTO_IP, IP_ADD_MEMBERSHIP, inet_aton("224.0.0.18") . inet_aton($ARGV[0])) or die "$!\n";
    $SIG{ALRM} = sub { print "end\n"; exit };
    alarm 4;
    while (defined recv($vrrp, my $packet, 1500, 0)) {
      my $header_size = (vec($packet, 0, 8) & 15) * 4;
      print vec($packet, $header_size + 1, 8), "\n";
    }
    die "$!\n"' "$1"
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
  # Each keepalived group announces its number every second.
  listen)
    route=$(ip -o route get "$1") || exit
    own=${route##* src }
    listen "${own%% *}" ;;
  *) exit 2 ;;
esac
