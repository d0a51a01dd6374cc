# A throw-away installation of the host's release, which systemd-nspawn boots without devices and without a network.
# Its folder has `root`, and `unit`, with the name of the service that runs it.
# shellcheck disable=SC2016,SC2154 # apt expands its format, and the libraries share their variables.

# start_machine FOLDER CODENAME HOSTNAME: ends with 75 if the installation fails, as it does while a mirror is down.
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
  unshare --mount --pid --fork --mount-proc true
  progress "install a fresh $2"
  unshare --mount --pid --fork --mount-proc mmdebstrap --mode=root --variant=apt --keyring=/usr/share/keyrings \
    --aptopt="$scratch.conf" --dpkgopt=force-unsafe-io --skip=cleanup/apt/lists \
    --include=systemd-sysv,dbus,iproute2,passwd,mount,ca-certificates "$2" "$root" "$scratch.list" >&2 || exit 75
  cp -L /etc/hosts "$root/etc/hosts"
  [ ! -e /etc/ssl/certs/ca-certificates.crt ] || cp -L /etc/ssl/certs/ca-certificates.crt "$root/etc/ssl/certs/"
  echo "$3" > "$root/etc/hostname"
  tr -d - < /proc/sys/kernel/random/uuid > "$root/etc/machine-id"
  boot_machine
}

# boot_machine OPTION...: boots `$root` as the service `$unit`.
boot_machine() {
  systemd-run --quiet --collect "--unit=$unit" -p Type=notify -p Delegate=yes -p RuntimeMaxSec=1d -p TimeoutStartSec=10min \
    -p CPUWeight=20 -p OOMScoreAdjust=1000 -p DevicePolicy=closed -p 'DeviceAllow=char-pts rw' \
    -p 'DeviceAllow=/dev/net/tun rwm' -p 'DeviceAllow=/dev/fuse rwm' \
    systemd-nspawn --quiet --boot --notify-ready=yes --register=no --keep-unit --private-network --link-journal=no \
    --resolv-conf=off --timezone=off "--directory=$root" "$@" || fail "$(journalctl -q -o cat -n 2 "_SYSTEMD_UNIT=$unit.service")"
}

# boot_disk FOLDER DISK REPOSITORY: boots a view of a disk, whose changes go into the folder. Prints its inner disks.
boot_disk() {
  [ -s "$2/var/lib/dpkg/status" ] || fail "$2 has no installation of Debian or Ubuntu"
  remove_machine "$1"
  for folder in "$1" "$3"; do make_private_folder "$folder"; done
  unit=runbook-disk-$backup root=$1/root disk=$(realpath "$2")
  echo "$unit" > "$1/unit"
  mkdir -p "$root" "$1/changes" "$1/programs" "$1/units/timer.d"
  [ "$(stat -f -c %T "$1")" != overlayfs ] || mount -t tmpfs changes "$1/changes"
  { echo "$disk"; findmnt -lno TARGET; } | sort -u | while IFS= read -r point; do
    case $point/ in "$disk"/boot/*) continue ;; "$disk"/*) ;; *) continue ;; esac
    layer=$(mktemp -d -p "$1/changes")
    mkdir "$layer/upper" "$layer/work"
    copy_owner_and_mode "$point" "$layer/upper"
    (cd "$point" && mount -t overlay overlay -o "lowerdir=.,upperdir=$layer/upper,workdir=$layer/work" "$root${point#"$disk"}")
    [ "$point" = "$disk" ] || tell inner "${point#"$disk"}"
  done
  cp "$(command -v restic)" "$1/programs/"
  ln -s /bin/false "$1/programs/docker"
  quieten_units "$1/units"
  boot_machine "--bind=$3" "--bind=$1/units:/run/systemd/system" "--bind-ro=$1/programs:/run/runbook-programs"
}

# quieten_units FOLDER: timers, cron and Docker count as active, but start nothing. Nothing waits for the network.
quieten_units() {
  printf '[Timer]\nOnCalendar=\nOnActiveSec=1y\n' > "$1/timer.d/zz-runbook.conf"
  for name in cron anacron atd lsyncd docker containerd systemd-networkd-wait-online NetworkManager-wait-online cloud-; do
    mkdir "$1/$name.service.d"
    printf '[Service]\nType=simple\nExecStart=\nExecStart=/bin/sleep infinity\n' > "$1/$name.service.d/zz-runbook.conf"
  done
}

# Prints the services that have tried to start, and don't run.
look_failed_units() {
  systemctl list-units --type=service --state=failed,activating --plain --no-legend > "$scratch"
  awk '{ print $1 }' "$scratch"
}

# remove_machine FOLDER
remove_machine() {
  [ -e "$1/unit" ] || return 0
  unit=$(cat "$1/unit")
  systemctl kill --signal=KILL "$unit" 2> /dev/null || :
  systemctl stop "$unit" 2> /dev/null || :
  for point in "$1/root" "$1/changes"; do ! mountpoint -q "$point" || umount -R "$point"; done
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
