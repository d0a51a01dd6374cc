# Puts an item of a snapshot in the place of what is there, or undoes that. Nothing is deleted.
#
# Each place has notes in the backup's own folder:
#   half/PLACE       the time of a restore that has begun to change it. `.in`: the data are fetched. `.out`: the old ones are aside
#   done/PLACE       the snapshot and the word `again`; where the old data are; `empty` if the snapshot had nothing
#   parents-PLACE    the folders above it that were missing
# shellcheck disable=SC2154 # items.sh and the core's libraries set the variables.

# Chooses the item for the following calls: SNAPSHOT AGAIN path|volume|database SOURCE PLACE
look_at_item() {
  snapshot=$1 again=$2 kind=$3 saved=$(without_last_slash "$4") place=$5 old=''
  [ "$kind" != path ] || place=$(without_last_slash "$5")
  key=$(unique_name "$place")
  half=$own/half/$key finished=$own/done/$key
  time=$(grep . "$half" 2> /dev/null) || time=$(date +%Y%m%d-%H%M%S)
  [ "$kind" != database ] || use_database "$place"
}

# Prints done, half, none, old, new (changed within these minutes) or silent: MINUTES
look_state() {
  [ ! -e "$half" ] || { echo half; return; }
  folder=''
  case $kind in
    path) folder=$place ;;
    volume) folder=$(plain_volume_folder "$place") || { echo none; return; } ;;
    database)
      count=$("count_$engine" 2> /dev/null) || { echo silent; return; }
      case $count in none | 0) echo none; return ;; esac
      ;;
  esac
  if [ -n "$folder" ] && ! exists "$folder"; then echo none
  elif is_empty "$folder" && [ "$(sed -n 3p "$finished" 2> /dev/null)" != empty ]; then echo none
  elif [ "$(head -n 1 "$finished" 2> /dev/null)" = "$snapshot $again" ]; then echo 'done'
  elif is_empty "$folder"; then echo none
  elif [ -n "$(find "$folder" ! -type d -mmin "-$1" 2> /dev/null | head -n 1)" ]; then echo new
  else echo old; fi
}

look_is_done() { [ "$(look_state 1)" = 'done' ]; }

# Prints the disks that the place belongs on, and that aren't mounted.
look_missing_disks() {
  case $kind:$place in path:*) path=$place ;; database:sqlite:///*) path=/$database ;; *) return 0 ;; esac
  look_unmounted "$path" "$(realpath -m -- "$path" 2> /dev/null)"
}

# Prints the room on the disk that the files are fetched to, and its mount point.
look_fetch_room() {
  if [ "$kind" = volume ]; then place=$(plain_volume_folder "$place") || place=$(look_docker_root)/volumes/new; fi
  [ -n "$place" ] || return 0
  ! mountpoint -q "$place" || place=$place/.runbook
  look_room "${place%/*}" "$place.new"
  look_nearest "${place%/*}" | cut -f 2 | { IFS= read -r folder; df -P "$folder"; } | sed -n '2s|^.*[%-] /|/|p'
}

# Prints what an undo has to bring back: the names in a folder, the size of a file, or whether a database has data.
look_entries() {
  [ ! -e "$half" ] || echo half
  case $kind in
    database) count=$("count_$engine"); case $count in none | 0) ;; *) echo data ;; esac; return ;;
    volume) place=$(plain_volume_folder "$place") || return 0 ;;
  esac
  look_outline "$place"
}

look_docker_root() { docker info -f '{{.DockerRootDir}}' 2> /dev/null || :; }

look_is_dockers() { command -v docker > /dev/null && [ -e "$1/metadata.db" ]; }

# restore_item LEFT 'FILES BYTES' VOLUME_OPTION...: what was stopped stays so while LEFT items are still to come.
restore_item() {
  left=$1 amount=$2 filled=''
  shift 2
  begin_change
  # A plan can't know whether an earlier step mounts them.
  missing=$(look_missing_disks)
  [ -z "$missing" ] || fail "$missing: mount it first"
  case $kind in
    path) filled=$place; replace_files "$place" ;;
    volume) restore_volume "$@"; filled=$volume_folder ;;
    database) fetch_item "$own/restore"; "replace_$engine" "$own/restore$saved"; rm -rf "$own/restore" ;;
  esac
  if [ "$left" = 0 ]; then rm -f "$own/half/rest"; else : > "$own/half/rest"; fi
  printf '%s\n' "$snapshot $again" "$old" "$(! is_empty "$filled" || echo empty)" > "$finished"
  sync "$finished" "$own/done"
  rm -f "$half" "$half.in" "$half.out"
}

undo_item() {
  [ ! -e "$half" ] || fail "the restore of $place broke off in the middle: finish it with runbook resume or a new run, then undo it"
  [ -e "$finished" ] || return 0
  begin_change
  old=$(sed -n 2p "$finished") time=restored-$time
  case $kind in
    path) undo_files "$place" ;;
    volume) mount_volume "$place"; undo_files "$volume_folder" ;;
    database) "undo_$engine" ;;
  esac
  rm -f "$finished" "$own/half/rest"
  [ -z "$aside" ] || echo "note: what was restored to $place, and all that was written there since, was moved aside to $aside"
}

begin_change() {
  make_private_folder "$own"
  mkdir -p "$own/half" "$own/done" "$own/before"
  trap release_volumes EXIT
  trap 'exit 143' HUP INT TERM
}

# From here on, the place is neither the old nor the new one. Whoever comes next finishes it.
note_half() { echo "$time" > "$half"; sync "$half" "$own/half"; }

# Fetches the item below a new folder: FOLDER
fetch_item() {
  rm -rf "$1"
  make_private_folder "$1"
  if [ "$saved" != / ]; then
    (fetch_path "$snapshot" "$saved" "$1") && exists "$1$saved" && has_arrived "$1${saved%/}" && return
  elif (fetch_path "$snapshot" / "$1/top") && has_arrived "$1/top"; then
    # Such a snapshot lacks the folder itself.
    chown "$(find "$1/top" -maxdepth 1 -exec stat -c %u:%g {} + | tail -n 1)" "$1/top"
    chmod 755 "$1/top"
    return
  fi
  rm -rf "$1"
  fail "$saved can't be fetched from the snapshot $snapshot"
}

has_arrived() {
  arrived=$(look_amounts "$1" -- "$1") && [ "$arrived" = "$amount" ] && return
  echo "${arrived% *} files with ${arrived#* } bytes have arrived, and the snapshot has ${amount% *} with ${amount#* }" >&2
  return 1
}

# Fails if a running container has a path, since nobody may write there meanwhile: PATH
check_unused() {
  users=$(users_of "$1" around)
  [ -z "$users" ] || fail "$1 is in use by the container $users: add it to stop_containers"
}

restore_volume() {
  is_new=false
  containers volume inspect "$place" > /dev/null 2>&1 || { containers volume create "$@" "$place" > /dev/null; is_new=true; }
  mount_volume "$place"
  # Its data may be on another machine, such as a share of the NAS.
  if $is_new && [ -n "$(ls -A "$volume_folder")" ]; then
    echo "warning: kept the volume $place: it has data already, so it was not restored"
  else
    replace_files "$volume_folder"
  fi
}

# replace_files PATH
replace_files() {
  check_unused "$1"
  beside=$1
  if mountpoint -q "$1"; then
    set -- "$(readlink -f "$1")"
    beside=$1/.runbook
    check_no_inner_disk "$1"
  fi
  stage=$beside.new old=$beside.before-$time fetched=$beside.new$saved
  [ "$saved" != / ] || fetched=$stage/top
  [ "$saved" != "$1" ] || note_missing_parents "$1"
  if [ ! -e "$half.in" ]; then
    fetch_item "$stage"
    ! is_disk "$1" || (check_folder "$fetched" "$1") || { rm -rf "$stage"; exit 1; }
    note_half
    note_reached "$stage" "$half.in"
  fi
  restore_parents
  if exists "$fetched" && { [ -e "$half.out" ] || exists "$old"; } && exists "$1" && ! is_disk "$1" && ! is_empty "$1"; then
    fail "$1 has got files since the restore broke off: move it away, then go on"
  fi
  if exists "$fetched"; then replace_data "$fetched" "$1" "$old" "$half.out"; else flush_disk_of "$1"; fi
  rm -rf "$stage"
  sync "${stage%/*}/"
  exists "$old" || old=''
  warn_of_open_files
}

# Names the programs that go on using the data that were moved aside.
warn_of_open_files() {
  [ -n "$old" ] || return 0
  users=$(find /proc/[0-9]*/fd /proc/[0-9]*/cwd -maxdepth 1 -lname "$old*" 2> /dev/null |
    sed -E 's,(/proc/[0-9]+).*,\1/comm,' | xargs -r cat 2> /dev/null | sort -u | tr '\n' ' ')
  [ -z "$users" ] || echo "warning: ${users}still uses the earlier files: restart it"
}

# The note outlasts a restore that breaks off after it has made these folders: PATH
note_missing_parents() {
  parent=${1%/*}
  while [ -n "$parent" ] && ! exists "$parent"; do
    printf '%s\n' "$parent" >> "$own/parents-$key"
    parent=${parent%/*}
  done
}

restore_parents() {
  [ -e "$own/parents-$key" ] || return 0
  while IFS= read -r parent; do
    [ ! -d "$stage$parent" ] || copy_owner_and_mode "$stage$parent" "$parent"
  done < "$own/parents-$key"
  rm "$own/parents-$key"
}

# undo_files PATH
undo_files() {
  check_unused "$1"
  aside=$1.$time
  if mountpoint -q "$1"; then set -- "$(readlink -f "$1")"; aside=$1/.runbook.$time; fi
  if [ -n "$old" ]; then
    exists "$old" || fail "the earlier data of $1 are no longer in $old"
    replace_data "$old" "$1" "$aside"
    exists "$aside" || aside=''
  else
    exists "$1" || fail "$1 is gone"
    move_tree "$1" "$aside"
    [ "$kind" != volume ] || { mkdir -p "$1"; copy_owner_and_mode "$aside" "$1"; }
  fi
}
