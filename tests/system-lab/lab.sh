#!/bin/bash
# Whole Debian servers, each with its own systemd, ssh.service and apt, in a network without a route out.
# Source it in bash, as root in tests/chroot, with an empty folder in $LAB. Later shells can source it again.

: "${LAB:?}" "${RUNBOOK:?}"
TESTS=$(realpath "${BASH_SOURCE[0]%/*}/..")
NET=rbs$(cksum <<< "$LAB" | cut -d ' ' -f 1)
PROXY=198.19.0.1:3142
export RESTIC_PASSWORD=hush-restic

die() { echo "FAILED: $*" >&2; exit 1; }
network() { echo "--net=/proc/$(cat "$LAB/network.pid")/ns/net"; }
lan() { nsenter "$(network)" "$@"; }

# eventually COMMAND...: tries it for three minutes.
eventually() {
  for _ in $(seq 360); do ! "$@" > /dev/null 2>&1 || return 0; sleep 0.5; done
  "$@"
}

# detach NAME COMMAND...
detach() {
  setsid "${@:2}" < /dev/null > "$LAB/$1.log" 2>&1 &
  echo "$!" > "$LAB/$1.pid"
  disown
}

# Makes the network, whose only way out leads to this computer's mirror of Debian.
lab_up() {
  local mirror
  mkdir -p "$LAB/home/.ssh" "$LAB/book"
  ssh-keygen -q -t ed25519 -N '' -f "$LAB/home/.ssh/id_ed25519"
  detach network unshare --net sleep infinity
  eventually grep -qx sleep "/proc/$(cat "$LAB/network.pid")/comm"
  lan sh -ec "ip link set lo up; ip link add lan up type bridge; ip addr add ${PROXY%:*}/24 dev lan"
  # shellcheck disable=SC2016 # apt fills it in.
  mirror=$({ apt-config dump Acquire::http::Proxy; apt-get indextargets --format '$(REPO_URI)' 'Label: Debian'; } |
    sed -nE 's|.*://([^/"]*).*|\1|p' | sed -n 1p)
  [[ $mirror = *:* ]] || mirror=$mirror:80
  detach mirror socat "UNIX-LISTEN:$LAB/mirror,fork" "TCP:$mirror"
  detach proxy nsenter "$(network)" socat "TCP-LISTEN:${PROXY#*:},fork" "UNIX:$LAB/mirror"
}

lab_down() {
  for folder in "$LAB"/*/up; do [ ! -d "$folder" ] || destroy "$(basename "${folder%/up}")"; done
  cat "$LAB"/{mirror,proxy,network}.pid | xargs kill
}

# install_machine NAME NUMBER [SUITE [PACKAGE...]]: boots a fresh installation at 198.19.0.NUMBER. The user ann has sudo,
# and the number $ANN. Each folder in $LAB/NAME/disks becomes a disk in /mnt.
install_machine() {
  local up=$LAB/$1/up base=/var/cache/runbook-systems/server-${3:-trixie} layer=''
  "$TESTS/debian" base "${3:-trixie}" "$base" systemd-sysv libpam-systemd dbus openssh-server sudo iproute2 ifupdown \
    procps mount passwd netbase tzdata
  if [ $# -gt 3 ]; then
    layer=$base-$(cksum <<< "${*:4}" | cut -d ' ' -f 1)
    "$TESTS/debian" layer "$base" "$layer" "${@:4}"
  fi
  mkdir -p "$up"/etc/{network,ssh,apt/apt.conf.d,dpkg/dpkg.cfg.d} "$LAB/$1"/{work,root,disks,docker}
  echo "${layer:+$layer:}$base" > "$LAB/$1/lower"
  echo "$1" > "$up/etc/hostname"
  echo "127.0.0.1 localhost $1" > "$up/etc/hosts"
  tr -d - < /proc/sys/kernel/random/uuid > "$up/etc/machine-id"
  printf 'auto host0\niface host0 inet static\n  address 198.19.0.%s/24\n' "$2" > "$up/etc/network/interfaces"
  echo "Acquire::http::Proxy \"http://$PROXY\";" > "$up/etc/apt/apt.conf.d/99proxy"
  echo force-unsafe-io > "$up/etc/dpkg/dpkg.cfg.d/quick"
  ssh-keygen -q -t ed25519 -N '' -f "$up/etc/ssh/ssh_host_ed25519_key"
  ssh-keygen -R "198.19.0.$2" -f "$LAB/home/.ssh/known_hosts" > /dev/null 2>&1 || :
  echo "198.19.0.$2 $(cat "$up/etc/ssh/ssh_host_ed25519_key.pub")" >> "$LAB/home/.ssh/known_hosts"
  boot "$1"
  on "$1" "useradd -m -s /bin/bash -u ${ANN:-1000} ann; echo 'ann ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/ann
    chmod 440 /etc/sudoers.d/ann; cd ~ann; mkdir -m 700 .ssh
    echo '$(cat "$LAB/home/.ssh/id_ed25519.pub")' > .ssh/authorized_keys; chown -R ann: .ssh"
}

# boot NAME
boot() {
  local dir=$LAB/$1 disk options=()
  for disk in "$dir"/disks/*; do [ ! -e "$disk" ] || options+=("--bind=$disk:/mnt/${disk##*/}"); done
  # Its jobs get the plugins that are compiled already.
  [ ! -d "${XDG_CACHE_HOME:-}" ] || options+=("--bind=$XDG_CACHE_HOME:/var/lib/runbook-jobs/home/.cache")
  # shellcheck disable=SC2016 # The inner shell expands them.
  detach "$1" nsenter "$(network)" unshare --mount sh -euc '
    mount -t overlay overlay -o "lowerdir=$(cat "$1/lower"),upperdir=$1/up,workdir=$1/work" "$1/root"
    mount -t cgroup2 cgroup2 /sys/fs/cgroup; mount -t tmpfs tmpfs /run
    mkdir -p "/sys/fs/cgroup/$0"; echo $$ > "/sys/fs/cgroup/$0/cgroup.procs"
    shift; SYSTEMD_SECCOMP=0 SYSTEMD_NSPAWN_API_VFS_WRITABLE=network exec systemd-nspawn "$@"' \
    "$NET-$1" "$dir" --quiet --boot --register=no --keep-unit "--machine=$1" "--hostname=$1" --network-bridge=lan \
    --resolv-conf=off --timezone=off --link-journal=no --capability=CAP_BPF "--directory=$dir/root" \
    "--bind=$dir/docker:/var/lib/docker" "${options[@]}"
  eventually on "$1" 'systemctl is-system-running | grep -E "running|degraded"' || die "$(tail "$dir.log")"
  lan ip neigh flush dev lan
}

first_process() { pgrep -P "$(cat "$LAB/$1.pid")" -x systemd; }

# on NAME SCRIPT: runs it there as root, without SSH.
on() {
  local pid
  pid=$(first_process "$1") || return
  nsenter -t "$pid" -m -n -p -u -i -C -r -w env -i HOME=/root DEBIAN_FRONTEND=noninteractive \
    PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin bash -ec "$2"
}

# off NAME [SIGNAL]: ends all of its processes at once. What they have written stays.
off() {
  local pid
  if pid=$(first_process "$1"); then kill -s "${2:-KILL}" "$pid"; fi
  eventually test ! -e "/proc/$(cat "$LAB/$1.pid")/ns/mnt"
  unshare --mount sh -c "mount -t cgroup2 cgroup2 /sys/fs/cgroup; find /sys/fs/cgroup/$NET-$1 -type d -delete" || :
}

restart() { off "$1" RTMIN+4; boot "$1"; }
destroy() { off "$1"; rm -rf --one-file-system "${LAB:?}/$1"; }

# laptop COMMAND...: runs it in the user's folder.
laptop() { lan env -C "$LAB/book" -u XDG_CONFIG_HOME -u XDG_STATE_HOME -u XDG_DATA_HOME "HOME=$LAB/home" "$@"; }
rb() { laptop "$RUNBOOK" "$@"; }
