# Makes and deletes throw-away machines: Debian with systemd and sshd, on overlays of one root file system, in a network
# of their own. The first argument names the function to run. It needs root.

# debian ROOT: makes the root that all machines share.
debian() {
  umount -l "$1.new/proc" 2> /dev/null || :
  rm -rf --one-file-system "$1.new"
  debootstrap --variant=minbase \
    --include=systemd,systemd-sysv,dbus,openssh-server,iproute2,sudo,ca-certificates,procps,python3-minimal bookworm "$1.new" >&2
  # Otherwise all machines would share their host keys and machine id.
  rm -f "$1.new"/etc/ssh/ssh_host_* "$1.new"/var/lib/dbus/machine-id
  : > "$1.new/etc/machine-id"
  mv "$1.new" "$1"
}

# packages ROOT LAYER PACKAGE...: makes LAYER, which adds packages to ROOT.
packages() {
  root=$1 layer=$2
  shift 2
  # An interrupted attempt may have left its mount.
  umount -l "$layer.new/root" 2> /dev/null || :
  rm -rf --one-file-system "$layer.new"
  mkdir -p "$layer.new/up" "$layer.new/work" "$layer.new/root"
  mount -t overlay overlay -o "lowerdir=$root,upperdir=$layer.new/up,workdir=$layer.new/work" "$layer.new/root"
  new=$layer.new/root
  rm -f "$new/etc/resolv.conf"
  cat /etc/resolv.conf > "$new/etc/resolv.conf"
  # Packages must not start their services in the chroot.
  printf '#!/bin/sh\nexit 101\n' > "$new/usr/sbin/policy-rc.d"
  chmod +x "$new/usr/sbin/policy-rc.d"
  code=0
  # shellcheck disable=SC2016
  unshare --mount --pid --fork --kill-child --mount-proc="$new/proc" chroot "$new" env DEBIAN_FRONTEND=noninteractive \
    sh -euc 'apt-get update -q; apt-get install -y -q --no-install-recommends "$@"; apt-get clean' sh "$@" < /dev/null >&2 || code=$?
  rm "$new/usr/sbin/policy-rc.d"
  umount "$new"
  [ "$code" = 0 ] || exit "$code"
  mv "$layer.new/up" "$layer"
  rm -rf --one-file-system "$layer.new"
}

# network DIR ADDRESS: makes an isolated network, in which every address is routed to the bridge of the machines.
network() {
  net=$(basename "$1")
  ip netns add "$net"
  ip -n "$net" link set lo up
  ip -n "$net" link add machines type bridge
  ip -n "$net" addr add "$2/32" dev machines
  ip -n "$net" link set machines up
  ip -n "$net" route add default dev machines scope link src "$2"
  ssh-keygen -q -t ed25519 -N '' -C rehearsal -f "$1/key"
}

# outside DIR ADDRESS...: prepares the network for slirp4netns, which gives it internet access. These still go to the
# bridge: private networks, networks that this computer has a route to (such as a VPN), and the given addresses.
outside() {
  net=$(basename "$1")
  echo "nameserver 198.18.255.3" > "$1/resolv.conf"
  shift
  ip -n "$net" route del default dev machines
  # Routes with very short prefixes count as the internet: a VPN adds them to override the default route.
  near=$(ip -o -4 route show table all type unicast | cut -d ' ' -f 1 | grep -vE '^default$|/[1-7]$') || :
  for real in 10.0.0.0/8 100.64.0.0/10 169.254.0.0/16 172.16.0.0/12 192.168.0.0/16 198.18.0.0/15 $near "$@"; do
    ip -n "$net" route replace "$real" dev machines scope link
  done
  # The machines have no gateway and ask for every address by ARP, so the namespace answers and forwards for them.
  nsenter --net="/run/netns/$net" sh -euc 'echo 1 > /proc/sys/net/ipv4/ip_forward; echo 1 > /proc/sys/net/ipv4/conf/all/proxy_arp'
}

# way DIR: waits until slirp4netns has added its default route.
way() {
  tries=0
  until ip -n "$(basename "$1")" -o route show default | grep -q .; do
    tries=$((tries + 1))
    if [ "$tries" = 100 ]; then echo "slirp4netns made no way out" >&2; exit 1; fi
    sleep 0.1
  done
}

# machine DIR LAYERS NAME ADDRESS USER: makes the file system of a machine. Prints the fingerprint of its host key.
machine() {
  dir=$1/machines/$3 root=$1/machines/$3/root
  mkdir -p "$dir/up" "$dir/work" "$root"
  mount -t overlay overlay -o "lowerdir=$2,upperdir=$dir/up,workdir=$dir/work" "$root"
  echo "$3" | tr _ - > "$root/etc/hostname"
  cp "$1/hosts" "$root/etc/hosts"
  if [ -e "$1/resolv.conf" ]; then rm -f "$root/etc/resolv.conf" && cp "$1/resolv.conf" "$root/etc/"; fi
  # A root that the user has made may have keys, which all machines would share.
  rm -f "$root"/etc/ssh/ssh_host_*
  ssh-keygen -q -t ed25519 -N '' -C "$3" -f "$root/etc/ssh/ssh_host_ed25519_key"
  printf '[Match]\nName=host0\n\n[Network]\nAddress=%s/32\n\n[Route]\nDestination=0.0.0.0/0\nScope=link\n' "$4" \
    > "$root/etc/systemd/network/10-host0.network"
  systemctl --quiet --root="$root" enable systemd-networkd 2> /dev/null
  home=/root
  if [ "$5" != root ]; then
    home=/home/$5
    chroot "$root" id "$5" > /dev/null 2>&1 || chroot "$root" useradd --create-home --shell /bin/bash "$5"
    echo "$5 ALL=(ALL:ALL) NOPASSWD: ALL" > "$root/etc/sudoers.d/rehearsal"
  fi
  mkdir -p "$root$home/.ssh"
  chmod 700 "$root$home/.ssh"
  cp "$1/key.pub" "$root$home/.ssh/authorized_keys"
  [ "$5" = root ] || chroot "$root" chown -R "$5:" "$home/.ssh"
  if [ -e "$dir/copied.tar.gz" ]; then
    # In the chroot, links can't lead out of the machine, and owners get that machine's ids.
    chroot "$root" tar -xzf - --no-overwrite-dir -C / < "$dir/copied.tar.gz"
    # Private keys are also found by their content, since they may have any name.
    (cd "$dir/up" && grep -rlIZ --exclude='ssh_host_*' -e '-----BEGIN .*PRIVATE KEY-----' -e '^ *PrivateKey *=' .) \
      | chroot "$root" xargs -0r rm -f --
  fi
  ip -n "$(basename "$1")" route replace "$4" dev machines scope link
  ssh-keygen -l -f "$root/etc/ssh/ssh_host_ed25519_key.pub" | cut -d ' ' -f 2
}

# for_docker DIR NAME PROXY: lets Docker start in a machine, and pull images through the proxy unless that is empty.
for_docker() {
  unit=$1/machines/$2/root/etc/systemd/system/docker.service.d
  mkdir -p "$unit"
  # Where the kernel still has control groups of version 1, a machine gets them read-only.
  cat > "$unit/rehearsal.conf" << END
[Service]
ExecStartPre=-/bin/sh -c 'for group in /sys/fs/cgroup/*/tasks; do mount -o remount,bind,rw "\$\${group%%/*}"; done'
Environment=HTTPS_PROXY=$3
END
}

# by_podman DIR NAME NUMBER: starts a machine with Podman.
by_podman() {
  net=$(basename "$1") machine=$1/machines/$2 it=$(basename "$1")-$3
  ip netns add "$it"
  echo "$it" > "$machine/podman"
  ip -n "$net" link add "m$3" type veth peer name host0 netns "$it"
  ip -n "$net" link set "m$3" master machines up
  # These are the capabilities that systemd-nspawn gives a machine.
  rights=NET_ADMIN,NET_RAW,SYS_ADMIN,SYS_BOOT,SYS_NICE,SYS_PTRACE,DAC_READ_SEARCH,LINUX_IMMUTABLE
  podman run --detach --restart=always --name "$it" --hostname "$(cat "$machine/root/etc/hostname")" --systemd=always --cap-add="$rights" \
    --network="ns:/run/netns/$it" --dns=none --no-hosts --rootfs "$machine/root" /sbin/init
}

# ask_incus WORD...: runs incus, or LXD's lxc, which takes the same arguments.
ask_incus() {
  if command -v incus > /dev/null; then incus "$@" < /dev/null; else lxc "$@" < /dev/null; fi
}

# by_incus DIR NAME NUMBER: starts a machine with Incus, which needs an image and makes its own copy of the files.
by_incus() {
  net=$(basename "$1") machine=$1/machines/$2 it=$(basename "$1")-$3 end=rb${1##*-}-$3
  echo "$it" > "$machine/incus"
  printf 'architecture: %s\ncreation_date: 1\n' "$(uname -m)" > "$machine/metadata.yaml"
  tar -C "$machine" -cf "$machine/meta.tar" metadata.yaml
  tar -C "$machine/root" -cf "$machine/root.tar" --numeric-owner --xattrs .
  ask_incus image import "$machine/meta.tar" "$machine/root.tar" --alias "$it"
  rm "$machine/root.tar"
  pool=$(ask_incus storage list --format csv | head -n 1 | cut -d , -f 1)
  # Profiles would connect it to other networks. With a read-only /sys, systemd doesn't wait for udev.
  ask_incus init "$it" "$it" --no-profiles --storage "$pool" --config security.privileged=true --config raw.lxc='lxc.mount.auto = sys:ro'
  ip link add "$end" type veth peer name "m$3" netns "$net"
  ip -n "$net" link set "m$3" master machines up
  ask_incus config device add "$it" host0 nic nictype=physical parent="$end" name=host0
  ask_incus start "$it"
}

# gone DIR: deletes the machines, their network and their folder. Those of systemd-nspawn must have stopped.
gone() {
  for it in "$1"/machines/*/podman; do
    [ -e "$it" ] || continue
    podman rm --force --time 0 "$(cat "$it")" > /dev/null || :
    ip netns del "$(cat "$it")" || :
  done
  for it in "$1"/machines/*/incus; do
    [ -e "$it" ] || continue
    # The instance may still be busy with a failed start.
    ask_incus delete --force "$(cat "$it")" || { sleep 3; ask_incus delete --force "$(cat "$it")"; } || :
    ask_incus image delete "$(cat "$it")" || :
  done
  for root in "$1"/machines/*/root; do
    tries=0
    while mountpoint -q "$root" && ! umount "$root" 2> /dev/null; do
      tries=$((tries + 1))
      if [ "$tries" = 50 ]; then umount -l "$root"; fi
      sleep 0.2
    done
  done
  ip netns del "$(basename "$1")" 2> /dev/null || :
  rm -rf --one-file-system "$1"
}

verb=$1
shift
"$verb" "$@"
