# Looks at files, and moves restored ones into their places.
# shellcheck disable=SC2154 # jobs.sh sets $notes and $scratch.

exists() { [ -e "$1" ] || [ -L "$1" ]; }

# Prints the type and the place of each mounted file system.
look_mounts() { awk '{ for (i = 7; $i != "-"; i++); print $(i + 1), $5 }' /proc/self/mountinfo; }

# Fails, with advice if the host has only BusyBox's versions of the basic programs.
fail_without_coreutils() {
  stat --printf '' / 2> /dev/null || fail "BusyBox isn't enough for this: install the packages coreutils and findutils"
  exit 1
}

look_real_paths() { realpath -m -- "$@" || fail_without_coreutils; }

# look_files PATH...: describes those that exist. Links aren't followed.
look_files() {
  for path; do
    shift
    if exists "$path"; then set -- "$@" "$path"; else check_missing "$path"; fi
  done
  [ $# = 0 ] || stat --printf '%F\t%s\t%Y\t%i\t%u\t%U\t%n\n' -- "$@" || fail_without_coreutils
}

# check_missing PATH: tests also fail for a path that is on a broken disk or share. The folder above then has its name.
check_missing() {
  while [ -n "${1%/*}" ] && [ "${1%/*}" != "$1" ] && ! exists "${1%/*}"; do set -- "${1%/*}"; done
  [ -d "${1%/*}/" ] || return 0
  [ -x "${1%/*}/" ] || fail "${1%/*} can't be read"
  for entry in "$1"*; do [ "$entry" != "$1" ] || exists "$1" || fail "$1 can't be read"; done
}

# look_links PATH: the symbolic links on the way to it.
look_links() (
  path=$1
  while [ -n "$path" ]; do
    if [ -L "$path" ]; then
      folder=$(realpath -e -- "${path%/*}/") target=$(readlink -- "$path")
      printf '%s\n' "${folder%/}/${path##*/}"
      case $target in /*) look_links "$target" ;; *) look_links "$folder/$target" ;; esac
    fi
    path=${path%/*}
  done
)

# find_in FOLDER PATTERN... -- EXPRESSION...: runs `find` without the paths that match a pattern.
find_in() {
  folder=$1 is_pattern=yes
  shift
  for word; do
    shift
    if [ -z "$is_pattern" ]; then set -- "$@" "$word"
    elif [ "$word" = -- ]; then is_pattern=
    else set -- "$@" -path "$word" -prune -o; fi
  done
  find -H "$folder" -mindepth 1 \( -name lost+found -o -name '.runbook-*' \) -prune -o "$@"
}

# look_contents FOLDER PATTERN...: `files`, `folders` if there are only those, or `empty`. The files that make git keep
# an empty folder are no data.
look_contents() {
  [ -d "$1" ] || { if exists "$1"; then echo files; else echo empty; fi; return 0; }
  file=$(find_in "$@" -- ! -type d ! -name .gitkeep ! -name .keep ! -name .gitignore -printf files -quit)
  [ -n "$file" ] || file=$(find_in "$@" -- -printf folders -quit)
  echo "${file:-empty}"
}

# look_has_files FOLDER PATTERN...: prints FOLDER if there are files in it.
look_has_files() {
  contents=$(look_contents "$@")
  [ "$contents" != files ] || printf '%s\n' "$1"
}

# look_inside FOLDER PATTERN...: prints the numbers of files, folders and bytes, and then the SQLite databases. Those
# are known by their names, or by their logs.
look_inside() { list_inside '%y %b %n\n' '' "$@"; }

# The same, but only the bytes of the databases count. So it needn't read the other inodes.
look_briefly_inside() { list_inside '%y 0 1\n' 'f %b %n\n' "$@"; }

list_inside() {
  of_all=$1 of_databases=$2
  shift 2
  export LC_ALL=C
  find_in "$@" -- -printf "$of_all" -type f \( -name '*.db' -o -name '*.db3' -o -name '*.sqlite*' -o -name '*-wal' \) \
    -printf "$of_databases" -fprint0 "$scratch" 2> /dev/null | awk '
      $1 == "d" { folders++; next }
      { files++; bytes += 512 * $2 / $3 }
      END { printf "%d %d %.0f\n", files, folders, bytes }'
  # shellcheck disable=SC2016 # The inner shell expands them.
  xargs -0r sh -c 'for file; do
    file=${file%-wal}
    [ ! -f "$file" ] || [ -L "$file" ] || [ "$(head -c 15 "$file")" != "SQLite format 3" ] || printf "%s\0" "$file"
  done' sh < "$scratch" 2> /dev/null | tr '\n\0' '\t\n'
}

look_is_sqlite() { [ "$(head -c 15 "$1" | tr -d '\0')" = "SQLite format 3" ]; }

look_bytes() { du -sk "$1" | awk '{ printf "%.0f\n", 1024 * $1 }'; }

# look_nearest PATH...: for each, the nearest folder above it that exists, and the real path of that folder.
look_nearest() {
  for path; do
    until [ -d "$path/" ]; do path=${path%/*}; done
    printf '%s\t%s\n' "${path:-/}" "$(cd "$path/" && pwd -P)"
  done
}

# look_free PATH: the free bytes on the disk that a path is on, or would be. One without a size, such as ramfs, sets no limit.
look_free() {
  until [ -d "$1/" ]; do set -- "${1%/*}"; done
  stat -f -c '%a %S %b' "$1/" | awk '{ printf "%.0f\n", $3 == 0 ? 2 ^ 52 : $1 * $2 }'
}

# look_room FOLDER STAGE...: the free bytes, with those that an unfinished restore holds in its stages.
look_room() (
  room=$(look_free "$1")
  shift
  for stage; do [ ! -d "$stage" ] || room=$((room + $(look_bytes "$stage"))); done
  echo "$room"
)

# look_unmounted PATH...: prints a line for each disk of /etc/fstab that a path belongs on, and that isn't mounted.
look_unmounted() {
  exists /etc/fstab || return 0
  disks=$(awk '!/^[ \t]*#/ && $2 ~ /^\/./ && $3 != "swap" { print $2 }' /etc/fstab) || echo "/etc/fstab can't be read"
  # fstab writes a space as \040, and %b reads it as \0040.
  printf '%b\n' "$(printf '%s\n' "$disks" | sed 's|\\|\\0|g')" |
    while IFS= read -r disk; do
      for path; do
        case $path/ in "${disk%/}"/*) ;; *) continue ;; esac
        [ -z "$disk" ] || mountpoint -q "$disk" || echo "$disk is in /etc/fstab, but isn't mounted"
        break
      done
    done
}

look_file_count() { echo "files $(find "$@" -type f -print0 | tr -cd '\0' | wc -c)"; }

look_users() { cut -d : -f 1,3 /etc/passwd; }

# look_note NAME: prints a file of the plugin's notes, if it's there.
look_note() { [ ! -e "$notes/$1" ] || cat "$notes/$1"; }

make_private_folder() { mkdir -p "$1" && chmod 700 "$1"; }

# append_note NAME LINE...
append_note() {
  make_private_folder "$notes"
  name=$1
  shift
  printf '%s\n' "$@" >> "$notes/$name"
  sync "$notes/$name"
}

# note_state STATE KEY...: notes the state of each key, with the time.
note_state() {
  stamped="$1 $(date +%s)"
  shift
  for key; do
    shift
    set -- "$@" "$stamped $key"
  done
  append_note restores "$@"
}

# note_restored SNAPSHOT PATH...: notes how these places are now, to tell later whether they have been emptied.
note_restored() {
  snapshot=$1
  shift
  if [ -d "$1" ]; then sync -f "$1"; else sync -f "${1%/*}/"; fi
  for place; do
    printf 'done %s:%s %s\n' "$snapshot" "$(stat -c %i:%Y -- "$place" 2> /dev/null)" "$place"
  done >> "$notes/restores"
  sync "$notes/restores"
}

# note_rollback NIGHT PLACE...
note_rollback() {
  stamped="$(date +%s) $1"
  shift
  append_note rollbacks "$(for rolled_back; do printf '%s %s\n' "$stamped" "$rolled_back"; done)"
}

# A note that a wrong clock has dated ahead would count night after night.
look_rollbacks() { look_note rollbacks | awk -v now="$(date +%s)" '$1 <= now || $2 == "undone"'; }

remove_paths() { rm -rf -- "$@"; }

make_missing_folders() {
  for folder; do exists "$folder" || mkdir -p "$folder" || :; done
}

look_is_nothing() { :; }

copy_file() { cp "$1" "$2"; }

write_file() { printf '%s\n' "$2" > "$1"; }

# With fewer than five digits, chmod leaves a folder its setgid bit: FROM TO
copy_owner_and_mode() { chown "$(stat -L -c %u:%g "$1")" "$2"; chmod "0000$(stat -L -c %a "$1")" "$2"; }

# make_parents FETCHED PLACE [empty]: gives the folders above PLACE, if they're missing (or empty), the owners and modes
# of those above FETCHED.
make_parents() {
  set -- "${1%/*}" "${2%/*}" "${3:-}"
  [ -n "$2" ] || return 0
  if [ ! -d "$2" ]; then
    make_parents "$@"
    mkdir "$2"
  elif [ -z "$3" ] || [ "$(look_contents "$2")" != empty ]; then
    return 0
  fi
  copy_owner_and_mode "$1" "$2"
}

# True for a folder without data. A new file system has an empty lost+found.
is_empty() {
  [ -d "$1" ] && entries=$(ls -A "$1/") || return 1
  [ -z "$entries" ] || { [ "$entries" = lost+found ] && is_empty "$1/lost+found"; }
}

is_disk() { [ ! -L "$1" ] && mountpoint -q "$1"; }

# find_entries FOLDER EXPRESSION...: runs `find` on the entries of a folder that are data.
find_entries() (
  folder=$1
  shift
  find "$folder" -mindepth 1 -maxdepth 1 ! -name '.runbook[-.]*' ! -name lost+found "$@"
)

# look_outline PATH: prints what an undo has to bring back: the names in a folder, or the size of a file.
look_outline() { if [ -d "$1" ]; then find_entries "$1/" | sort; elif [ -f "$1" ]; then wc -c < "$1"; fi; }

# move_tree FROM TO KEPT...: renames, except for the kept paths. A disk stays, and so does a FROM with a slash at its end:
# their entries move. Folders are merged, unless $keeps_apart is set. Whatever else is in the way gets a number.
move_tree() (
  from=${1%/} to=$2 stays=
  [ "$from" = "$1" ] && ! is_disk "$from" || stays=yes
  shift 2
  exists "$from" || return 0
  for kept; do
    case $kept in "$from") return 0 ;; "$from"/*) stays=yes ;; esac
  done
  mkdir -p "${to%/*}/"
  if [ -d "$from" ] && { [ -n "$stays" ] || [ ! -L "$from" ]; } && [ ! -L "$to" ]; then
    if is_empty "$from" && [ -d "$to" ] && ! is_empty "$to" && ! is_disk "$to"; then return 0; fi
    if [ -n "$stays" ] || { [ -d "$to" ] && ! rmdir "$to" 2> /dev/null && [ -z "${keeps_apart:-}" ]; }; then
      mkdir -p "$to"
      copy_owner_and_mode "$from" "$to"
      [ $# != 0 ] || move_at_once "$from/" "$to"
      for entry in "$from"/* "$from"/.[!.]* "$from"/..?*; do
        case ${entry##*/} in lost+found | .runbook-* | .runbook.new* | .runbook.before-* | .runbook.restored-*) continue ;; esac
        move_tree "$entry" "$to/${entry##*/}" "$@"
      done
      [ -n "$stays" ] || rmdir "$from" 2> /dev/null || :
      return
    fi
  fi
  if exists "$to"; then mv -T --backup=numbered "$from" "$to"; else mv "$from" "$to"; fi
)

# Moves many entries with one mv, if nothing is in their way. move_tree deals with those that are left: FROM TO
# shellcheck disable=SC2016 # The inner shell expands them.
move_at_once() {
  present=$(find_entries "$2")
  [ -n "$present" ] || find_entries "$1" -exec sh -c 'mv "$@" "$0"' "$2" {} + || :
}

# move_aside PATH FOLDER KEPT...: moves a path below a private folder. It isn't mixed with an earlier one there.
move_aside() (
  path=$1 aside=$2 keeps_apart=yes
  shift 2
  exists "${path%/}" && { [ "$path" = "${path%/}" ] || ! is_empty "$path"; } || return 0
  make_private_folder "$aside"
  move_tree "$path" "$aside${path%/}" "$@"
)

flush_disk_of() { if is_disk "$1"; then sync -f "$1"; else sync -f "${1%/*}/"; fi; }

check_no_inner_disk() {
  inner=$(find_entries "$1/" -type d -exec mountpoint -q {} \; -print)
  [ -z "$inner" ] || fail "another file system is mounted at $inner, and can't be moved aside: unmount it first"
}

# replace_data NEW PATH ASIDE [MARKER KEPT...]: moves what PATH has to ASIDE, and NEW into its place. The file MARKER is
# made in between, so that a repetition doesn't take a part of the new data for the old ones.
replace_data() (
  new=$1 place=$2 aside=$3 marker=${4:-}
  shift $(($# < 4 ? $# : 4))
  if [ ! -e "$marker" ]; then
    exists "$new" || fail "the data for $place are no longer in $new"
    ! is_disk "$place" || { check_folder "$new" "$place"; [ $# != 0 ] || check_no_inner_disk "$place"; }
    # If the old data are aside already, an application has made these files after a power cut.
    if ! exists "$aside" || [ $# != 0 ] || is_disk "$place"; then
      { [ ! -L "$place" ] && is_empty "$place"; } || move_tree "$place" "$aside" "$@"
      rmdir "$aside" 2> /dev/null || :
    fi
    [ -z "$marker" ] || note_reached "$place" "$marker"
  fi
  move_tree "$new" "$place"
  flush_disk_of "$place"
)

# note_reached PATH MARKER: flushes the disk of a path, and then makes the marker.
note_reached() { flush_disk_of "$1"; : > "$2"; sync "$2" "${2%/*}"; }

# check_folder FETCHED PLACE: a volume or a disk can't be a file or a link.
check_folder() {
  if [ -L "$1" ] || [ ! -d "$1" ]; then fail "$2 can only be made of a folder"; fi
}

# expect_damage FOLDER all|torn: has the files that differ from their backup moved to FOLDER. With `torn`, only those
# that are empty or have the saved time, as a power cut leaves them.
expect_damage() { damaged_folder=$1 damage=$2; }

# is_damaged FETCHED FILE
is_damaged() {
  [ -n "${damage:-}" ] && [ -f "$1" ] && [ ! -L "$1" ] && ! cmp -s "$1" "$2" || return
  [ "$damage" = all ] || [ ! -s "$2" ] || [ "$(stat -c %Y "$1")" = "$(stat -c %Y "$2")" ]
}

# merge_into FETCHED PLACE: moves what PLACE lacks, and overwrites nothing. A damaged file goes to $damaged_folder.
merge_into() {
  ! exists "${2%/*}/.runbook-moving" || rm -rf "${2%/*}/.runbook-moving"
  [ -L "$2" ] || rmdir "$2" 2> /dev/null || :
  if ! exists "$2"; then
    # If mv has to copy, the place gets its name only when it's complete.
    mv -T "$1" "${2%/*}/.runbook-moving"
    mv -T "${2%/*}/.runbook-moving" "$2"
  elif [ -d "$1" ] && [ ! -L "$1" ] && [ -d "$2" ]; then
    for entry in "$1"/* "$1"/.[!.]* "$1"/..?*; do
      if exists "$entry"; then merge_into "$entry" "$2/${entry##*/}"; fi
    done
    cp -a -T "$1" "$2/"
    rmdir "$1"
  elif is_damaged "$1" "$2"; then
    move_aside "$2" "$damaged_folder"
    ! exists "$2" || fail "$2 differs from its backup, and can't be moved aside"
    echo "$damaged_folder"
    merge_into "$1" "$2"
  else
    rm -rf "$1"
  fi
}

# check_fetched FETCHED PLACE: if this runs again after a crash, it may have been moved already.
check_fetched() {
  exists "$1" || { exists "$2" && sed -n 's/^moving [0-9]* //p' "$notes/restores" | grep -qxF "$2"; } ||
    fail "the backup lacks $2"
}

# put_in_place FETCHED PLACE
put_in_place() {
  exists "$1" || return 0
  make_parents "$1" "$2" empty
  merge_into "$1" "$2"
}

# prepare_sqlite DUMP FILE: gives a dump its owner and mode, and makes the folder in which that owner writes the log.
prepare_sqlite() {
  read -r owner mode < "${1%/*}/about"
  chown "$owner" "$1"
  chmod "$mode" "$1"
  [ ! -s "${1%/*}/acl" ] || setfacl --set-file="${1%/*}/acl" "$1" || echo "warning: $2 has lost its ACL"
  [ -d "${2%/*}/" ] || { mkdir -p "${2%/*}"; chown "$owner" "${2%/*}"; }
}

# put_sqlite DUMP FILE: a log that a lost database has left would be played over the new one.
put_sqlite() {
  exists "$1" || return 0
  prepare_sqlite "$1" "$2"
  [ -s "$2" ] || [ -d "$2" ] || rm -f "$2"
  for log in "$2-wal" "$2-shm" "$2-journal"; do
    if exists "$log"; then mv -T --backup=numbered "$log" "$log.before"; fi
  done
  merge_into "$1" "$2"
}

# replace_new_volume FETCHED FOLDER: drops what Docker has copied from the image into a volume that was never used.
replace_new_volume() {
  exists "$1" || return 0
  find "$2" -mindepth 1 -delete
  merge_into "$1" "$2"
}

# say_moved_aside ASIDE: tells the person who undoes a restore where the data are.
say_moved_aside() {
  [ ! -d "$1" ] || echo "note: what was restored, and all that was written there since, is now in $1"
}
