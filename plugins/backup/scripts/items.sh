# Finds the folders, volumes and databases of a backup on the host, and holds them still.
# shellcheck disable=SC2034,SC2154 # The libraries share their variables.

# Chooses the backup. Each job calls this first: NAME
look_at_backup() {
  backup=$1 own=/var/lib/runbook-backup/$1
  mysql_consistency=--single-transaction postgres_may_change_locale=yes
}

without_last_slash() {
  while case $1 in ?*/) ;; *) false ;; esac; do set -- "${1%/}"; done
  printf '%s\n' "$1"
}

# Prints a file name for a path or an address.
plain_name() { printf %s "$1" | tr -c 'A-Za-z0-9.-' _; }

# Prints a file name that no other path or address has.
unique_name() { printf '%s-%s' "$(plain_name "$1")" "$(printf %s "$1" | cksum | cut -d ' ' -f 1)"; }

# Sets `$engine`, `$container`, `$database` and the login: ENGINE://USER@CONTAINER:PORT/DATABASE
use_database() {
  engine=${1%%://*} container=${1#*://} database=''
  export RUNBOOK_DB_USER='' RUNBOOK_DB_PORT=''
  case $container in */*) database=${container#*/} container=${container%%/*} ;; esac
  case $container in *@*) RUNBOOK_DB_USER=${container%%@*} container=${container#*@} ;; esac
  case $container in *:*) RUNBOOK_DB_PORT=${container##*:} container=${container%%:*} ;; esac
  container=${container:-$no_container}
  [ "$engine" != mariadb ] || engine=mysql
}

# Sets `$file` to that of the SQLite database, whose `$container` is a volume.
find_sqlite_file() {
  volume_folder=''
  [ "$container" = "$no_container" ] || mount_volume "$container"
  file=$volume_folder/$database
}

# Prints the folder of a volume, or nothing if only a container would see its data. Fails if there is none: NAME
plain_volume_folder() {
  containers volume inspect -f '{{if or .Options (ne .Driver "local")}}{{else}}{{.Mountpoint}}{{end}}' "$1" 2> /dev/null
}

# Sets `$volume_folder`. A volume with options, such as NFS, is an empty folder unless a container uses it: NAME
mount_volume() {
  volume_folder=$(plain_volume_folder "$1") || fail "there is no volume $1 here. \`docker volume ls\` shows their names"
  [ -z "$volume_folder" ] || return 0
  hold_volume "$1"
  volume_folder=$(containers volume inspect -f '{{.Mountpoint}}' "$1")
  # Docker's snap mounts them where nobody else sees them.
  case $(containers volume inspect -f '{{.Driver}}{{if .Options}} {{index .Options "device"}}{{end}}' "$1") in
    'local <no value>') ;;
    'local '?*)
      grep -qF " $(readlink -f "$volume_folder") " /proc/self/mountinfo ||
        fail "only Docker sees what is in the volume $1: save or restore it where its data are"
      ;;
  esac
}

# Starts a container that only uses a volume. It runs the host's own `sleep`, since no image may be here: NAME
hold_volume() (
  image=runbook-hold:1 holder=runbook-hold-$(plain_name "$backup-$1") volume=$1
  containers image inspect "$image" > /dev/null 2>&1 || tar -cf - -T /dev/null | containers import - "$image" > /dev/null
  containers rm -f "$holder" > /dev/null 2>&1 || :
  set -- -v "$volume:/volume"
  for folder in /bin /lib /lib64 /usr; do [ ! -d "$folder" ] || set -- "$@" -v "$folder:$folder:ro"; done
  make_private_folder "$own"
  echo "$holder" >> "$own/held"
  containers run -d --name "$holder" --network none "$@" "$image" /bin/sleep 100000 > /dev/null ||
    fail "the volume $volume can't be mounted: is the disk or the machine with its data there?"
)

release_volumes() {
  [ -e "$own/held" ] || return 0
  while read -r holder; do containers rm -f "$holder" < /dev/null > /dev/null 2>&1 || :; done < "$own/held"
  rm -f "$own/held"
}

# Calls a function for each word of one list among the arguments, such as those behind -paths: LIST FUNCTION WORD...
for_each_of() {
  wanted_list=$1 list_function=$2 current_list=''
  shift 2
  for list_word; do
    case $list_word in
      -*) current_list=$list_word ;;
      *) [ "$current_list" != "$wanted_list" ] || "$list_function" "$list_word" ;;
    esac
  done
}

note_container() {
  is_running=$(containers container inspect -f '{{.State.Running}}' "$1") || [ -n "${may_be_gone-}" ] || fail "there is no container $1 here"
  [ "$is_running" != true ] || echo "container $1" >> "$own/stopped"
}

note_service() {
  systemctl cat "$1" > /dev/null || [ -n "${may_be_gone-}" ] || fail "there is no service $1 here"
  ! systemctl is-active --quiet "$1" || printf 'service %s\n' "$1" >> "$own/stopped"
}

# Stops those that run. They are noted first, so that they also start again after a crash: -containers ... -services ...
stop_users() {
  make_private_folder "$own"
  for_each_of -containers note_container "$@"
  for_each_of -services note_service "$@"
  [ -e "$own/stopped" ] || return 0
  sync "$own/stopped" "$own"
  while read -r user_kind user; do
    progress "stop $user"
    if [ "$user_kind" = container ]; then containers stop "$user"; else systemctl stop "$user"; fi < /dev/null > /dev/null
  done < "$own/stopped"
}

stop_remaining_users() { may_be_gone=yes; stop_users "$@"; }

# The guard of a change that simply runs again after a crash.
look_never() { false; }

look_left_stopped() { [ ! -e "$own/stopped" ] || is_half_restored || echo stopped; }

is_half_restored() { [ -n "$(ls "$own/half" 2> /dev/null)" ]; }

# Releases the volumes, and starts what was stopped, the last one first. It stays stopped while a restore is unfinished.
release_all() {
  release_volumes
  [ -e "$own/stopped" ] || return 0
  ! is_half_restored || { progress 'a restore is not finished: what it stopped stays stopped'; return 0; }
  stuck=$(sed '1!G;h;$!d' "$own/stopped" | while read -r user_kind user; do
    if [ "$user_kind" = container ]; then containers start "$user"; else systemctl start "$user"; fi < /dev/null >&2 ||
      printf ' %s' "$user"
  done)
  [ -z "$stuck" ] || fail "these were stopped for the backup $backup and do not start again:$stuck"
  rm -f "$own/stopped"
}

# Prints a text that changes with each restore of an item: NAME
look_restore_stamp() {
  case $1 in /*/) set -- "$(without_last_slash "$1")" ;; esac
  stat -c %i:%Y "$own/done/$(unique_name "$1")" 2> /dev/null || echo
}
