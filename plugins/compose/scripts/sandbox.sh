# A sandbox is a throw-away Docker host on this machine, with mounts, network, processes and cgroups of its own.
# Its folder holds:
#   runbook-sandbox  the marker, with a random id that also names the cgroups
#   root/            its `/`, in which `.runbook-sandbox` has the id again, and the Docker programs of the host
#   layers/          its changes to /usr and /etc
#   pid, log         its first process, and the output of its daemons
#   borrowed         the images that were pulled for it with the host's Docker
# All mounts are made in its own namespace, and end with its processes.
# Scripts in single quotes are expanded in the sandbox, and each public function keeps its variables in a subshell.
# shellcheck disable=SC2016,SC2030,SC2031

# Takes the text of enter.sh. Each job calls this first.
use_enter_script() { enter_script=$1; }

# Starts a sandbox and waits for its Docker: FOLDER [hide=PATH]... [device=PATH]... [link=NAME]...
start_sandbox() (
  folder=$1
  shift
  umask 022
  PATH=$PATH:/usr/local/sbin:/usr/local/bin:/usr/sbin:/sbin
  sandbox_check_host
  for option; do sandbox_check_option "$option"; done
  remove_sandbox "$folder"
  sandbox_make_folder
  sandbox_make_cgroups
  sandbox_make_namespaces
  sandbox_mount_system
  sandbox_mount_programs
  sandbox_mount_kernel
  sandbox_mount_devices
  sandbox_switch_root
  sandbox_configure
  for option; do
    case $option in
      hide=*) sandbox_run rm -rf -- "${option#*=}" ;;
      device=*) sandbox_add_device "${option#*=}" ;;
      link=*) sandbox_add_link "${option#*=}" ;;
    esac
  done
  sandbox_start_docker
  sandbox_wait_for_docker
)

# Succeeds if the Docker of a sandbox answers: FOLDER
look_sandbox() (
  folder=$1
  sandbox_run timeout 60 docker version > /dev/null
)

# Streams an image of the host's Docker into a sandbox, and tags it there: FOLDER SOURCE TAG...
copy_image() (
  folder=$1 source=$2
  shift 2
  image=$(docker image inspect --format '{{.Id}}' -- "$source")
  answer=$({ { docker save "$image" || echo 'not saved' >&4; } | sandbox_run docker load --quiet; } 4>&1) ||
    fail "the image $source could not be loaded into the sandbox"
  case $answer in *'not saved'*) fail "the image $source could not be read from the host's Docker" ;; esac
  # The id differs between Docker's two image stores.
  loaded=$(printf '%s\n' "$answer" | sed -n 's/^Loaded image\( ID\)\{0,1\}: //p' | head -n 1)
  [ -n "$loaded" ] || fail "the sandbox did not confirm that it has loaded the image $source: $answer"
  for tag; do sandbox_run docker tag -- "$loaded" "$tag"; done
)

# Pulls an image that the host's Docker lacks, until the sandbox is removed: FOLDER REFERENCE
borrow_image() (
  folder=$1 reference=$2
  sandbox_read_marker
  if sandbox_host_lacks "$reference"; then
    printf '%s\n' "$reference" >> "$folder/borrowed"
    docker pull --quiet -- "$reference" > /dev/null
  fi
)

# Ends a sandbox, and removes its cgroups, its files and the images that it has borrowed: FOLDER
remove_sandbox() (
  folder=$1
  case $folder in
    */ | */. | */..) fail "the folder of a sandbox must end with a name: $folder" ;;
    /*) ;;
    *) fail "the folder of a sandbox must be an absolute path: $folder" ;;
  esac
  [ -e "$folder" ] || [ -L "$folder" ] || return 0
  sandbox_read_marker
  sandbox_end_processes
  sandbox_check_unmounted
  find "$folder" -mindepth 1 -maxdepth 1 ! -name runbook-sandbox ! -name borrowed -exec rm -rf {} +
  sandbox_return_images
  rm -f "$folder/borrowed" "$folder/runbook-sandbox"
  rmdir "$folder"
)

# The functions below share the variables `folder`, `id`, `pid` and `storage`.

# Runs a program in the finished sandbox.
sandbox_run() {
  sh -c "${enter_script:?}" enter "$folder" "$@"
}

# Runs a program of the host in the new namespaces, in the sandbox's folder, while they still have the host's root.
sandbox_build() {
  nsenter --target "$pid" --mount --net --pid --ipc --cgroup -- \
    sh -c 'cd "$1" && shift && exec "$@"' build "$folder" "$@"
}

# Fails unless this host has what a sandbox is made of.
sandbox_check_host() {
  [ "$(id -u)" = 0 ] || fail 'only root can start a sandbox: set `become` for this host'
  command -v dockerd > /dev/null ||
    fail "this host has no dockerd, which the sandbox needs (Docker's snap and Podman have none): use another host"
  command -v pivot_root > /dev/null ||
    fail "this host has no pivot_root, which the sandbox needs: install util-linux-extra, or util-linux on older systems"
  for program in docker ip unshare nsenter setsid mountpoint timeout; do
    command -v "$program" > /dev/null ||
      fail "this host has no $program, which the sandbox needs: install Docker, iproute2, util-linux and coreutils"
  done
  unshare --help 2>&1 | grep -q -e --cgroup || fail "the sandbox needs util-linux's unshare: install util-linux"
  [ -n "$(sandbox_hierarchies)" ] || fail 'this host has no cgroups in /sys/fs/cgroup, which the sandbox needs'
}

# Fails unless the argument is an option of start_sandbox.
sandbox_check_option() {
  case $1/ in
    */../* | */./* | *//*) fail "the sandbox needs a plain path: $1" ;;
    hide=/usr/?* | hide=/etc/?* | hide=/bin/?* | hide=/sbin/?* | hide=/lib*/?* | device=/?* | link=?*/) ;;
    *) fail "the sandbox takes hide= with a path below /usr or /etc, device= with a path and link= with a name: $1" ;;
  esac
}

# Reads the id, and fails unless root has made the folder as a sandbox.
sandbox_read_marker() {
  id=
  if [ ! -L "$folder" ] && [ -f "$folder/runbook-sandbox" ] && [ "$(stat -c %u "$folder")" = 0 ]; then
    id=$(cat "$folder/runbook-sandbox")
  fi
  case $id in
    '' | *[!0-9a-f-]*) fail "$folder is not a sandbox of runbook, and was left alone: choose another folder" ;;
  esac
}

# Makes the folder with its marker and an empty root.
sandbox_make_folder() {
  id=$(cat /proc/sys/kernel/random/uuid)
  mkdir -p "${folder%/*}/"
  case $(realpath "${folder%/*}/")/ in
    /usr/* | /etc/*) fail "a sandbox can't be below /usr or /etc, as $folder is: choose another folder" ;;
  esac
  mkdir -m 700 "$folder"
  echo "$id" > "$folder/runbook-sandbox"
  for name in .runbook-sandbox/bin dev home media mnt opt proc root run/lock srv sys tmp var/lib var/log var/tmp; do
    mkdir -p "$folder/root/$name"
  done
  chmod 1777 "$folder/root/tmp" "$folder/root/var/tmp"
  ln -s ../run "$folder/root/var/run"
  echo "$id" > "$folder/root/.runbook-sandbox/id"
}

# Prints where the cgroup hierarchies are mounted: one with cgroup v2, several with v1.
sandbox_hierarchies() {
  if [ -e /sys/fs/cgroup/cgroup.procs ]; then
    echo /sys/fs/cgroup
  else
    for hierarchy in /sys/fs/cgroup/*; do
      [ -L "$hierarchy" ] || [ ! -e "$hierarchy/cgroup.procs" ] || echo "$hierarchy"
    done
  fi
}

# Makes a cgroup in each hierarchy, with a tenth of the usual CPU weight and, with cgroup v1, no access to disks.
sandbox_make_cgroups() {
  for hierarchy in $(sandbox_hierarchies); do
    group=$hierarchy/runbook-sandbox-$id
    mkdir "$group"
    [ ! -e "$group/cpu.weight" ] || echo 10 > "$group/cpu.weight"
    [ ! -e "$group/cpu.shares" ] || echo 102 > "$group/cpu.shares"
    # An unprivileged container may not write this, and has no disks.
    [ ! -e "$group/devices.deny" ] || echo 'b *:* rw' > "$group/devices.deny" || true
    if [ -e "$group/cpuset.effective_cpus" ]; then
      cat "$hierarchy/cpuset.cpus" > "$group/cpuset.cpus"
      cat "$hierarchy/cpuset.mems" > "$group/cpuset.mems"
    fi
  done
}

# Starts a program in the sandbox's cgroups, without the session, the variables and the open files of this command.
sandbox_detach() (
  for hierarchy in $(sandbox_hierarchies); do
    group=$hierarchy/runbook-sandbox-$id
    [ ! -d "$group/daemons" ] || group=$group/daemons
    echo 0 > "$group/cgroup.procs"
  done
  echo 1000 > /proc/self/oom_score_adj
  # shellcheck disable=SC3045 # dash, bash and busybox have these options.
  ulimit -n "$(ulimit -H -n)" || true
  cd /
  # Only bash can close descriptors above 9, which a caller such as a cron script may have passed on.
  if command -v bash > /dev/null; then
    set -- bash -c 'for fd in /proc/self/fd/??*; do [ ! -e "$fd" ] || eval "exec ${fd##*/}>&-"; done; exec "$@"' - "$@"
  fi
  exec env -i PATH="$PATH" setsid --fork "$@" < /dev/null >> "$folder/log" 2>&1 3>&- 4>&- 5>&- 6>&- 7>&- 8>&- 9>&-
)

# Starts the first process, which holds the namespaces and reaps orphans.
sandbox_make_namespaces() {
  sandbox_detach unshare --mount --propagation private --net --pid --uts --ipc --cgroup --fork sh -c '
    read -r pid _ < /proc/self/stat
    echo "$pid" > "$1/pid"
    while :; do sleep 86400 & wait; done' runbook-sandbox "$folder"
  for _ in $(seq 600); do
    if [ -s "$folder/pid" ] || [ -s "$folder/log" ]; then break; fi
    sleep 0.05
  done
  [ -s "$folder/pid" ] || sandbox_fail 'the namespaces of the sandbox could not be made'
  pid=$(cat "$folder/pid")
  for hierarchy in $(sandbox_hierarchies); do
    [ ! -e "$hierarchy/cgroup.controllers" ] || sandbox_delegate "$hierarchy/runbook-sandbox-$id"
  done
}

# Passes the controllers of a v2 cgroup on to containers, which requires that it has no processes itself.
sandbox_delegate() {
  mkdir "$1/daemons"
  for _ in $(seq 100); do
    processes=$(cat "$1/cgroup.procs")
    [ -n "$processes" ] || break
    for process in $processes; do echo "$process" > "$1/daemons/cgroup.procs" || true; done 2> /dev/null
  done
  sed 's/[^ ][^ ]*/+&/g' "$1/cgroup.controllers" > "$1/cgroup.subtree_control"
}

# Shows a folder of the host in the sandbox, where changes to it go to a layer of the sandbox.
sandbox_overlay() {
  layer=layers/$(echo "$1" | tr / _)
  sandbox_build mkdir -p "$layer/upper" "$layer/work" "root$1" &&
    sandbox_build mount -n -t overlay -o "lowerdir=$1,upperdir=$layer/upper,workdir=$layer/work" overlay "root$1"
}

# Mounts the root, and the host's programs and settings in it. Docker can use overlays where the sandbox itself can.
sandbox_mount_system() {
  sandbox_build mount -n --bind root root
  sandbox_build mount -n -o remount,bind,dev,exec,suid root 2> /dev/null || true
  storage=overlay2
  if ! sandbox_overlay /usr 2> /dev/null; then
    storage=vfs
    sandbox_build mount -n -t tmpfs -o mode=700 tmpfs layers
    sandbox_overlay /usr
  fi
  for path in /etc /bin /sbin /lib /lib32 /lib64 /libx32; do
    if [ -L "$path" ]; then
      cp -P "$path" "$folder/root$path"
    elif [ -d "$path" ]; then
      sandbox_overlay "$path"
    fi
  done
  for path in /usr/local /usr/local/bin /usr/local/sbin; do
    if [ ! -L "$path" ] && mountpoint -q "$path"; then sandbox_overlay "$path"; fi
  done
}

# Mounts a file of the host, read-only, at a path below the sandbox's own folder `.runbook-sandbox`.
sandbox_mount_file() {
  : > "$folder/root/.runbook-sandbox/$2"
  sandbox_build mount -n --bind -o ro "$(realpath "$1")" "root/.runbook-sandbox/$2"
}

# Mounts the programs of Docker one by one, since they may be links or mounts that the overlays don't show.
sandbox_mount_programs() {
  for program in docker dockerd docker-init docker-proxy docker-compose containerd containerd-shim-runc-v2 sqlite3; do
    if path=$(command -v "$program") && [ -f "$path" ]; then sandbox_mount_file "$path" "bin/$program"; fi
  done
  # Since version 1.2, runc starts itself again through an overlay of its folder, in which a mount isn't visible.
  if path=$(command -v runc) && [ -f "$path" ]; then install -m 755 "$path" "$folder/root/.runbook-sandbox/bin/runc"; fi
  for path in "${DOCKER_CONFIG:-${HOME:-/root}/.docker}" /usr/local/lib/docker /usr/local/libexec/docker \
    /usr/lib/docker /usr/libexec/docker; do
    if [ -x "$path/cli-plugins/docker-compose" ]; then
      sandbox_mount_file "$path/cli-plugins/docker-compose" compose-plugin
      break
    fi
  done
}

# Mounts /proc and /sys, with the sandbox's cgroups in place of the host's.
sandbox_mount_kernel() {
  sandbox_build mount -n -t proc proc root/proc
  sandbox_build mount -n -t sysfs -o ro sysfs root/sys
  [ -e /sys/fs/cgroup/cgroup.procs ] || sandbox_build mount -n -t tmpfs -o mode=755 tmpfs root/sys/fs/cgroup
  for hierarchy in $(sandbox_hierarchies); do
    sandbox_build mkdir -p "root$hierarchy"
    sandbox_build mount -n --bind "$hierarchy/runbook-sandbox-$id" "root$hierarchy"
  done
}

# Mounts a /dev without hardware. Nodes are copied, or mounted where the host is a container that can't make any.
sandbox_mount_devices() {
  sandbox_build sh -ec '
    mount -n -t tmpfs -o mode=755 tmpfs root/dev
    cd root/dev
    mkdir net pts shm
    for node in null zero full random urandom tty fuse net/tun; do
      [ -c "/dev/$node" ] || continue
      cp -a "/dev/$node" "$node" 2> /dev/null || { : > "$node"; mount -n --bind "/dev/$node" "$node"; }
    done
    mount -n -t devpts -o newinstance,ptmxmode=0666 devpts pts
    mount -n -t tmpfs -o mode=1777 tmpfs shm
    ln -s pts/ptmx /proc/self/fd .
    ln -s fd/0 stdin
    ln -s fd/1 stdout
    ln -s fd/2 stderr
    ln -s /run/systemd/journal/dev-log log'
}

# Makes `root` the root of the sandbox, and drops all mounts of the host.
sandbox_switch_root() {
  mkdir "$folder/root/.host"
  sandbox_build pivot_root root root/.host
  sandbox_run umount -n -l /.host
  rmdir "$folder/root/.host"
  # Docker would make its data root a mount of its own otherwise, and files could not be renamed into volumes.
  sandbox_run mount -n --make-rshared /
}

# Sets up the network, in which ports can be published at any address, and Docker's settings and Compose plugin.
sandbox_configure() {
  sandbox_run sh -ec '
    ip link set lo up
    for setting in /proc/sys/net/ipv[46]/ip_nonlocal_bind; do echo 1 > "$setting"; done
    rm -f /etc/resolv.conf /etc/docker/daemon.json
    echo "nameserver 127.0.0.1" > /etc/resolv.conf
    if [ -e /.runbook-sandbox/compose-plugin ]; then
      mkdir -p /usr/local/lib/docker/cli-plugins
      ln -sf /.runbook-sandbox/compose-plugin /usr/local/lib/docker/cli-plugins/docker-compose
    fi'
}

# Puts a node that acts like /dev/null at the path of a device, or into it if it is a folder of devices.
sandbox_add_device() {
  node=$1
  case $1 in
    /dev/dri | /dev/snd | /dev/dvb | /dev/input | /dev/bus/usb | /dev/serial/by-id) node=$1/placeholder ;;
    *) [ ! -d "$1" ] || node=$1/placeholder ;;
  esac
  sandbox_run sh -ec '
    [ ! -e "$1" ] || exit 0
    [ ! -c "${1%/*}" ] || rm "${1%/*}"
    mkdir -p "${1%/*}/"
    cp -a /dev/null "$1" 2> /dev/null || { : > "$1"; mount -n --bind /dev/null "$1"; }' device "$node"
}

# Adds an interface that leads nowhere. It is a bridge, since loading the module `dummy` can add one to the host.
sandbox_add_link() {
  sandbox_run sh -ec '
    [ -e "/sys/class/net/$1" ] || ip link add name "$1" type bridge
    ip link set dev "$1" up' link "$1"
}

# Starts dockerd, and a journal for the log drivers journald and syslog.
# Docker resets the OOM score of each container, so a loop raises it again.
sandbox_start_docker() {
  sandbox_detach sh -c "$enter_script" enter "$folder" sh -c '
    for journal in /usr/lib/systemd/systemd-journald /lib/systemd/systemd-journald; do
      if [ -x "$journal" ]; then "$journal" > /dev/null 2>&1 & break; fi
    done
    dockerd "$@" &
    while kill -0 "$!" 2> /dev/null; do
      for score in /proc/[0-9]*/oom_score_adj; do echo 1000 > "$score"; done 2> /dev/null
      sleep 1
    done
    : > /.runbook-sandbox/ended' dockerd \
    --storage-driver "$storage" --exec-opt native.cgroupdriver=cgroupfs --cgroup-parent /containers \
    --iptables=false --ip6tables=false --add-runtime nvidia=runc \
    --default-address-pool base=172.17.0.0/16,size=16 --default-address-pool base=172.18.0.0/15,size=16 \
    --default-address-pool base=172.20.0.0/14,size=16 --default-address-pool base=172.24.0.0/13,size=16 \
    --default-address-pool base=10.213.0.0/16,size=24
}

# Waits until Docker answers, for two minutes at most.
sandbox_wait_for_docker() {
  deadline=$(($(date +%s) + 120))
  until [ -S "$folder/root/run/docker.sock" ] && look_sandbox "$folder" 2> /dev/null; do
    [ ! -e "$folder/root/.runbook-sandbox/ended" ] || sandbox_fail 'the Docker of the sandbox has ended'
    [ "$(date +%s)" -lt "$deadline" ] || sandbox_fail 'the Docker of the sandbox did not answer within two minutes'
    sleep 0.1
  done
}

# Fails with a message and the end of the log.
sandbox_fail() {
  fail "$1. Its log ends with:
$(tail -n 15 "$folder/log")"
}

# Prints the sandbox's cgroups, inner ones first.
sandbox_cgroups() {
  for hierarchy in $(sandbox_hierarchies); do
    find "$hierarchy/runbook-sandbox-$id" -depth -type d 2> /dev/null || true
  done
}

# Kills the processes in the sandbox's cgroups, and removes these. A stored pid may be another process's by now.
sandbox_end_processes() {
  deadline=$(($(date +%s) + 60))
  while groups=$(sandbox_cgroups) && [ -n "$groups" ]; do
    [ "$(date +%s)" -lt "$deadline" ] || fail "processes of the sandbox in $folder did not end within a minute: $groups"
    printf '%s\n' "$groups" | while IFS= read -r group; do
      # With cgroup v1, a paused container doesn't die.
      [ ! -e "$group/freezer.state" ] || echo THAWED > "$group/freezer.state" || true
      while read -r process; do
        [ "$process" -le 1 ] || kill -s KILL "$process" || true
      done < "$group/cgroup.procs" || true
    done 2> /dev/null
    sleep 0.1
    printf '%s\n' "$groups" | tr '\n' '\0' | xargs -0 rmdir 2> /dev/null || true
  done
}

# Fails if the host has a mount in the folder, through which removing it would delete other files.
sandbox_check_unmounted() {
  real=$(realpath "$folder")
  mounts=$(cut -d ' ' -f 5 /proc/self/mountinfo)
  [ -n "$mounts" ] || fail "the mounts of this host could not be read, so $folder was not removed"
  # The kernel writes a space as \040, and %b reads it as \0040.
  mounts=$(printf '%s\n' "$mounts" | sed 's|\\|\\0|g; s|$|/|')
  case $(printf '\n%b' "$mounts") in
    *"
$real/"*) fail "something is mounted in $folder, so it was not removed: unmount it, and try again" ;;
  esac
}

# Succeeds if the host's Docker says that it lacks an image, and ends the job if it can't tell.
sandbox_host_lacks() {
  if answer=$(docker image inspect --format '{{.Id}}' -- "$1" 2>&1); then return 1; fi
  case $answer in
    *[Nn]'o such image'*) ;;
    *) fail "the host's Docker could not look for the image $1: $answer" ;;
  esac
}

# Removes the borrowed images from the host's Docker, except those that it needs for its containers.
sandbox_return_images() {
  [ -e "$folder/borrowed" ] || return 0
  while IFS= read -r reference; do
    if sandbox_host_lacks "$reference"; then continue; fi
    answer=$(docker image rm -- "$reference" 2>&1) ||
      [ -n "$(docker ps --all --quiet --filter "ancestor=$reference")" ] ||
      fail "the borrowed image $reference could not be removed: $answer"
  done < "$folder/borrowed"
}
