# Puts restored data into their places. A place is an absolute path, or the name of a Docker volume.
#
# Each place has a note: its state and snapshot, its real path, where its earlier data are, and what else an undo needs.
# shellcheck disable=SC2154 # begin.sh sets $private and $notes.

note_of() { printf '%s/notes/%s' "$notes" "$(printf '%s' "$1" | sha256sum | cut -c 1-32)"; }

# write_note NAME LINE...
write_note() {
  note=$(note_of "$1")
  shift
  mkdir -p "$notes/notes"
  chmod 700 "$notes"
  printf '%s\n' "$@" > "$note.new"
  sync "$note.new"
  mv "$note.new" "$note"
}

read_note() {
  state='' noted_path='' aside='' found=''
  note=$(note_of "$1")
  [ ! -e "$note" ] || { IFS= read -r state; IFS= read -r noted_path; IFS= read -r aside; read -r found; } < "$note" || :
}

look_state() { read_note "$1"; printf '%s\n' "$state"; }

docker_root() { docker info --format '{{.DockerRootDir}}'; }

# Sets $path to the folder of a place, which is empty if a volume doesn't exist.
find_path() {
  case $1 in
    /*) path=$(realpath -m -- "$1") ;;
    *)
      need docker docker
      path=$(docker volume ls --filter "name=$1" --format '{{.Name}} {{.Mountpoint}}')
      path=$(printf '%s\n' "$path" | awk -v name="$1" '$1 == name { print substr($0, length(name) + 2) }') ;;
  esac
}

has_data() {
  if [ ! -d "$1" ] || [ -L "$1" ]; then exists "$1"; return; fi
  entry=$(find_entries "$1" -print -quit) || fail "$1 can't be listed"
  [ -n "$entry" ]
}

# Prints why data can't go to the place $1, whose folder is $path.
obstacle() {
  case $1 in
    /*)
      above=$1
      until exists "${above:-/}"; do above=${above%/*}; done
      [ -e "${above:-/}" ] || echo "the link $above leads nowhere. Is a disk missing?"
      look_unmounted "$path" ;;
    *)
      [ -z "$path" ] || [ "$(docker volume inspect --format '{{.Driver}} {{len .Options}}' "$1")" = 'local 0' ] ||
        echo "its data are elsewhere, such as on a share: restore them to that folder with \`into\`" ;;
  esac
}

is_done() {
  read_note "$1"
  [ "$state" = "done $2" ] && exists "$noted_path" && { has_data "$noted_path" || [ "${found#*,}" = empty ]; }
}

# look_are_done PLACE SNAPSHOT [PLACE SNAPSHOT]...
look_are_done() {
  while [ $# -gt 0 ]; do
    is_done "$1" "$2" || return
    shift 2
  done
}

# look_place PLACE SNAPSHOT: prints a line with the state, the file system, its free bytes, the folder in which data can
# wait to be renamed, the containers in the way, and any other obstacle.
look_place() {
  find_path "$1"
  if is_done "$1" "$2"; then is='done'
  elif [ "${state%% *}" = moving ]; then is=half
  elif [ -n "$path" ] && has_data "$path"; then
    contents=$(look_contents "$path")
    if [ "$contents" = files ]; then is=data; else is=bare; fi
  else is=none; fi
  case $1 in
    /*) beside=$path; mountpoint -q "$path" || beside=${path%/*} ;;
    *) beside=$(docker_root); ! mountpoint -q "$beside/volumes" || beside=$beside/volumes ;;
  esac
  until [ -d "$beside/" ]; do beside=${beside%/*}; done
  users=$([ -z "$path" ] || users_of "$path") || exit
  printf '%s\t%s\t%s\t%s\t%s\t%s\n' "$is" "$(stat -c '%d %m' "$beside/")" "$(look_stage_room "$beside/")" "$beside" \
    "$users" "$(obstacle "$1" | head -n 1)"
}

look_stage_room() { look_room "$1" "$1"/.runbook-unpacking*; }

# look_outlines PLACE...: prints what an undo has to bring back.
look_outlines() {
  for place; do
    find_path "$place"
    look_outline "$path"
  done
}

# Makes a private folder that is removed at the end.
make_stage() {
  printf '%s\n' "$1" >> "$private/stages"
  rm -rf "$1"
  mkdir -p "$1"
  chmod 700 "$1"
}

# Reports every five seconds how much of $2 bytes the file system of $1 has taken.
show_progress() {
  before=$(stat -f -c %f "$1")
  while sleep 5 > /dev/null 2>&1; do
    stat -f -c '%f %S' "$1" | awk -v before="$before" -v total="$2" '{
      done = (before - $1) * $2; done = done < 0 ? 0 : done > total ? total : done
      printf "unpacked about %.1f of %.1f GB\n", done / 1e9, total / 1e9 }'
  done
}

# fetch_into FOLDER BYTES PATH...: restores paths of the chosen snapshot below a new folder in a stage.
fetch_into() {
  mkdir "$1"
  show_progress "$1" "$2" >&3 &
  echo $! > "$private/meter"
  # shellcheck disable=SC2034 # unpack uses it.
  root=$1 restic_cache=$1.cache
  shift 2
  unpack "$root" "$@"
  kill "$(cat "$private/meter")"
  : > "$private/meter"
  for source; do
    check_inside "$root" "$source"
    exists "$root$source" || fail "the backup has no $source"
  done
}

# make_empty ROOT PATH: empties a folder of a stage, or makes it.
make_empty() {
  mkdir -p "$1"
  check_inside "$1" "$2/x"
  mkdir -p "$1$2"
  find "$1$2" -mindepth 1 -delete
}

# aside_of PLACE WORD: prints a free name for the data at $path. `docker volume rm` must not take them along.
aside_of() {
  case $1 in
    /*) if is_disk "$path"; then name=$path/.runbook-$2; else name=$path.$2; fi ;;
    *) name=$(docker_root)/runbook-aside/$1.$2 ;;
  esac
  name=$name-$(date +%Y%m%d-%H%M%S)
  while exists "$name"; do name=$name+; done
  printf '%s\n' "$name"
}

check_unused() {
  users=$(users_of "$path")
  [ -z "$users" ] || fail "$1 is in use: stop these containers first: $users"
}

# put_place ROOT SOURCE PLACE SNAPSHOT keep|move: renames complete data into their place. With `keep`, it fails if data
# have appeared there meanwhile.
put_place() {
  ! is_done "$3" "$4" || return 0
  [ "${state%% *}" = moving ] || state='' aside='' found=''
  staged=$1${2%/}
  find_path "$3"
  if [ -z "$found" ]; then
    if [ -n "$path" ] && exists "$path"; then found=there; else found=absent; fi
    if has_data "$staged"; then found=$found,full; else found=$found,empty; fi
  fi
  [ -n "$path" ] || { docker volume create -- "$3" > /dev/null; find_path "$3"; }
  check_unused "$3"

  away=$(aside_of "$3" before)
  if [ -z "$state" ] && has_data "$path"; then
    [ "$5" = move ] || fail "somebody has put data into $3 meanwhile, so it wasn't restored"
    aside=$away
  fi
  exists "$aside" || [ -z "$aside" ] || away=$aside
  write_note "$3" "moving $4" "$path" "$aside" "$found"
  [ "$2" != "$path" ] || make_parents "$1$2" "$2"
  replace_data "$staged" "$path" "$away"
  ! exists "$away" || echo "warning: what was in $3 is now in $away"
  write_note "$3" "done $4" "$path" "$aside" "$found"
}

# Writes the data of the stages to their disks, so that no note gets there before them.
flush_stages() { while IFS= read -r stage; do sync -f "$stage"; done < "$private/stages"; }

# take_back PLACE...: moves aside what was restored, and brings back what was there.
take_back() {
  for place; do
    read_note "$place"
    path=$noted_path
    [ -z "$state" ] || check_unused "$place"
  done
  for place; do
    read_note "$place"
    path=$noted_path
    [ -n "$state" ] || continue
    away=$(aside_of "$place" restored)
    if [ -n "$aside" ]; then
      ! exists "$aside" || replace_data "$aside" "$path" "$away"
    else
      ! has_data "$path" || move_tree "$path" "$away"
      case $found:$place in
        absent*:/*) rmdir "$path" 2> /dev/null || : ;;
        absent*) mkdir -p "$path"; docker volume rm -- "$place" > /dev/null 2>&1 || : ;;
        *) mkdir -p "$path" ;;
      esac
    fi
    ! exists "$away" || echo "note: what was restored to $place, and all that was written there since, is now in $away"
    rm "$(note_of "$place")"
  done
}
