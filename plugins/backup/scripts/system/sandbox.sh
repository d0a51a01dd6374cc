# A throw-away installation of the host's release, which systemd-nspawn boots without devices and without a network.
# Its folder has `root`, and `unit`, with the name of the service that runs it.
# shellcheck disable=SC2016,SC2154 # apt expands its format, and the libraries share their variables.

# start_machine FOLDER CODENAME HOSTNAME
start_machine() {
  for program in mmdebstrap systemd-nspawn; do command -v "$program" > /dev/null || fail "$program is missing"; done
  remove_machine "$1"
  make_private_folder "$1"
  unit=runbook-trial-$backup root=$1/root
  echo "$unit" > "$1/unit"
  apt-config dump Acquire::http::Proxy Acquire::https::Proxy Acquire::Check-Valid-Until > "$scratch.conf"
  apt-get indextargets --format '$(ORIGIN) deb $(REPO_URI) $(RELEASE) main' "Codename: $2" |
    sed -nE 's/^(Debian|Ubuntu|Raspbian) //p' | sort -u > "$scratch.list"
  [ -s "$scratch.list" ] || fail "apt has no lists of $2 here"
  progress "install a fresh $2"
  unshare --mount --pid --fork --mount-proc mmdebstrap --mode=root --variant=apt --keyring=/usr/share/keyrings \
    --aptopt="$scratch.conf" --dpkgopt=force-unsafe-io --skip=cleanup/apt/lists \
    --include=systemd-sysv,dbus,iproute2,passwd,mount,ca-certificates "$2" "$root" "$scratch.list" >&2
  cp -L /etc/hosts "$root/etc/hosts"
  [ ! -e /etc/ssl/certs/ca-certificates.crt ] || cp -L /etc/ssl/certs/ca-certificates.crt "$root/etc/ssl/certs/"
  echo "$3" > "$root/etc/hostname"
  tr -d - < /proc/sys/kernel/random/uuid > "$root/etc/machine-id"
  systemd-run --quiet --collect "--unit=$unit" -p Type=notify -p Delegate=yes -p RuntimeMaxSec=1d -p TimeoutStartSec=10min \
    -p CPUWeight=20 -p OOMScoreAdjust=1000 -p DevicePolicy=closed -p 'DeviceAllow=char-pts rw' \
    -p 'DeviceAllow=/dev/net/tun rwm' -p 'DeviceAllow=/dev/fuse rwm' \
    systemd-nspawn --quiet --boot --notify-ready=yes --register=no --keep-unit --private-network --link-journal=no \
    --resolv-conf=off --timezone=off "--directory=$root" || fail "$(journalctl -q -o cat -n 2 "_SYSTEMD_UNIT=$unit.service")"
}

# remove_machine FOLDER
remove_machine() {
  [ -e "$1/unit" ] || return 0
  unit=$(cat "$1/unit")
  systemctl kill --signal=KILL "$unit" 2> /dev/null || :
  systemctl stop "$unit" 2> /dev/null || :
  rm -rf --one-file-system "$1/root"
  rm -r "$1"
}

# In the sandbox, gives services the interfaces and addresses that they may be bound to: 'INTERFACE ADDRESS'...
add_addresses() {
  for pair; do
    ip link show "${pair% *}" > /dev/null 2>&1 || ip link add name "${pair% *}" up type veth peer name "peer$#"
    ip link set "peer$#" up 2> /dev/null || :
    ip addr replace "${pair#* }" dev "${pair% *}"
    shift
  done
}
