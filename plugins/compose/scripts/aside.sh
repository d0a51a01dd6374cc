# Moves present data aside for those of a backup, and back again. Each function can be repeated after a power cut.
# shellcheck disable=SC2154 # jobs.sh sets $notes and $scratch.

look_stages() { for stage in prepared finished; do [ ! -e "$1/$stage" ] || echo $stage; done; }

# Prints the number of files that have changed since a time: SECONDS PATH PATTERN...
look_changed_since() {
  since=$1
  shift
  exists "$1" || { echo 0; return; }
  if [ -d "$1" ]; then find_in "$@" -- -type f -newerct "@$since" -printf .; else find "$1" -newerct "@$since" -printf .; fi > "$scratch.new"
  [ ! -s "$1-wal" ] || find "$1-wal" -newerct "@$since" -printf . >> "$scratch.new"
  wc -c < "$scratch.new"
}

# Prints the folders in a stack's folder that have a Compose file of their own.
look_inner_projects() {
  [ ! -d "$1" ] || find "$1" -mindepth 2 -maxdepth 4 \( -name 'compose.y*ml' -o -name 'docker-compose.y*ml' \) -printf '%h\n'
}

# Prints each path that a Compose file in a folder beside the stack's mounts, with that file: FOLDER PATH...
look_mounted_by_neighbours() {
  own=$1
  shift
  for file in "${own%/*}"/*/compose.y*ml "${own%/*}"/*/docker-compose.y*ml; do
    if [ ! -f "$file" ] || [ "$(realpath -- "${file%/*}")" = "$(realpath -m -- "$own")" ]; then continue; fi
    text=$(sed "s/#.*//; s/[[,\"']/ /g" "$file")
    for path; do
      case $text in *" $path:"* | *" $path/:"*) printf '%s\t%s\n' "$path" "$file" ;; esac
    done
  done
}

look_mount_settings() { docker container inspect --format '{{json .HostConfig.Mounts}}' "$1"; }

# Ends the job unless a marker is there.
only_after() { [ -e "$1" ] || exit 0; }

# keep_settings FOLDER CONTAINER...
keep_settings() {
  folder=$1/settings
  shift
  make_private_folder "$folder"
  for name; do
    docker container inspect --format '{{json .Config}}{{println}}{{json .HostConfig}}' "$name" > "$folder/$name.container"
  done
}

remove_tag() { ! docker image inspect "$1" > /dev/null 2>&1 || docker image rm --no-prune "$1" > /dev/null; }

# Moves the logs of an SQLite database: FROM TO
move_logs() { [ -d "$1" ] || for log in -wal -shm -journal; do [ ! -f "$1$log" ] || move_tree "$1$log" "$2$log"; done; }

move_with_logs() { move_logs "$@"; move_tree "$@"; }

# Takes the arguments of replace_data. It also keeps a database's logs and an empty folder, for the undo.
swap_in() {
  [ -e "$4" ] || exists "$3" || { move_logs "$2" "$3"; ! is_empty "$2" || move_tree "$2" "$3"; }
  replace_data "$@"
}

# The opposite, however far that has got.
swap_back() {
  new=$1 place=$2 old=$3 marker=$4
  shift 4
  if [ -e "$marker" ]; then move_with_logs "$place" "$new" "$@"; flush_disk_of "$place"; rm "$marker"; sync "${marker%/*}"; fi
  move_with_logs "$old" "$place"
  [ ! -d "${place%/*}/" ] || flush_disk_of "$place"
}

# Fails unless a fetched path is there, with no link on the way to it: PATH NAME
check_arrived() {
  if ! exists "$1" || [ "$(realpath -e -- "${1%/*}")" != "${1%/*}" ]; then fail "that night doesn't have $2"; fi
}

# Puts something that was stored apart into the fetched tree: FROM TO
graft_onto() {
  [ "$(realpath -m -- "${2%/*}")" = "${2%/*}" ] || fail "the backup has a link on the way to $2"
  mkdir -p "${2%/*}"
  rm -rf "$2"
  mv -T "$1" "$2"
}

# Makes a missing folder, which only the user who has logged in can read.
make_own_folder() { [ -d "$1" ] || { make_private_folder "$1"; chown "${SUDO_UID:-0}" "$1"; }; }

say_note() { echo "note: $1"; }
