# Catches up on what applications write while restic reads their files, so that a backup has one moment's state.
#
# An item is a `folder`, a `file` or an SQLite `database`. $work/lists/KEY has its arguments and its listings.
# $work/moment/KEY gets its changes, which become a snapshot of their own:
#
#   early/, paused/   for a folder: files.tar, the `names` of all its entries, and the `others` that aren't its own
#   file              the copy of a file
#   dump, about       the dump of a database, also of one in a server
# shellcheck disable=SC2154 # jobs.sh sets $notes and $scratch.
export LC_ALL=C

use_folder() { work=$1; }

begin_watching() { rm -rf "$work"; make_private_folder "$work"; }

# watch_item KEY KIND PATH PATTERN...
watch_item() {
  list=$work/lists/$1
  shift
  mkdir -p "$list"
  printf '%s\n' "$@" > "$list/arguments"
  # Of an item that comes later, everything counts as changed.
  if [ -e "$work/watched" ]; then : >> "$list/before"; else list_item "$list" > "$list/before" 2> /dev/null || :; fi
}

end_watching() { : > "$work/watched"; }

# Prints `VERSION TYPE//NAME` and a null byte for each entry: LIST
list_item() (
  arguments=$1/arguments
  set --
  { read -r kind; IFS= read -r path; while IFS= read -r pattern; do set -- "$@" -o -path "$pattern"; done; } < "$arguments"
  entry='%i:%C@:%s %y//%P\0'
  # The end of an ordinary log doesn't matter. Those with numbers belong to databases.
  case $kind in
    folder) find "$path" -ignore_readdir_race \( -name lost+found -o -name '.runbook-*' "$@" \) -prune -printf '- o//%P\0' -o -type s \
      -o -type f -name '[!0-9]*.log' -printf '- f//%P\0' -o -printf "$entry" ;;
    file) [ ! -e "$path" ] || find "$path" -maxdepth 0 -printf "$entry" ;;
    database) [ -z "$(find "$path" -size -257M)" ] || find "$path" "$path-wal" "$path-journal" -printf "$entry" 2> /dev/null || : ;;
  esac
)

# Lists an item anew, and succeeds if it has changed: LIST [whole]
# While applications run, folders may vanish under `find`. A restore removes what the last listing lacks.
has_changed() {
  list_item "$1" > "$1/now" 2> "$scratch" || [ $# = 1 ] || fail "$(cat "$scratch")"
  : > "$1/changed"
  ! cmp -s "$1/before" "$1/now" || return 1
  if ! { sort -z "$1/before" > "$1/old" && sort -z "$1/now" > "$1/new" && comm -z -13 "$1/old" "$1/new" > "$1/changed"; }; then
    fail "the lists in $work can't be compared"
  fi
  [ -s "$1/changed" ]
}

# Lets the entries count as changed that a snapshot lacks, such as those of a folder that was moved away and back: LIST SNAPSHOT
add_missed() {
  grep -azq '^[^ ]* d//' "$1/changed" || return 0
  { read -r kind; IFS= read -r path; } < "$1/arguments"
  [ -e "$work/saved-$2" ] || { look_listing "$2" > "$work/saved"; mv "$work/saved" "$work/saved-$2"; }
  comm -z -12 "$1/old" "$1/new" > "$1/same"
  sed -zni '/\n/d; s|^[^ ]* [^o]\(//.\)|\1|p' "$1/same"
  tr '\0' '\n' < "$1/same" > "$1/unchanged"
  TOP=$path/ awk 'index($0, ENVIRON["TOP"]) == 1 { print "/" substr($0, length(ENVIRON["TOP"])) }' "$work/saved-$2" > "$1/saved"
  for names in "$1/unchanged" "$1/saved"; do sort -o "$names" "$names"; done
  comm -13 "$1/saved" "$1/unchanged" > "$1/missed"
  [ -s "$1/missed" ] || return 0
  grep -azvF -f "$1/missed" "$1/old" > "$1/before"
  has_changed "$1"
}

# Prints the number and the bytes of the changed files: LIST
sum_changes() { sed -zn 's|^[^ ]*:\([0-9]*\) f//.*|\1|p' "$1/changed" | tr '\0' '\n' | awk '{ sum += $1 } END { printf "%d %.0f", NR, sum }'; }

# copy_changes KEY early|paused
copy_changes() {
  list=$work/lists/$1 copy=$work/moment/$1 round=$work/moment/$1/$2
  if [ "$2" = early ]; then whole='' lenient=--ignore-failed-read; else whole=whole lenient=''; fi
  has_changed "$list" $whole || [ -e "$copy" ] || return 0
  { read -r kind; IFS= read -r path; } < "$list/arguments"
  mkdir -p "$copy"
  case $kind in
    folder)
      mkdir "$round"
      sed -zn 's|^[^ ]* [^o]//|./|p' "$list/changed" > "$list/paths"
      sort -z -o "$list/paths" "$list/paths"
      tar -C "$path" -cf "$round/files.tar" --format=posix --numeric-owner --xattrs --sparse --no-recursion $lenient \
        --null -T "$list/paths" || [ "$?$2" = 1early ]
      [ -e "$list/first" ] || mv "$list/before" "$list/first"
      mv "$list/now" "$list/before"
      cp "$list/before" "$round/names"
      ;;
    file) cp -aT --reflink=auto "$path" "$copy/file" ;;
    database) for end in '' -wal -journal; do [ ! -e "$path$end" ] || cp -a --reflink=auto "$path$end" "$copy/live$end"; done ;;
  esac
}

# Brings the copies into their stored form, after the pause: KEY
finish_copy() {
  copy=$work/moment/$1
  for names in "$copy"/*/names; do
    [ -e "$names" ] || continue
    sed -zn 's|^- o\(.*\)|\1/|p' "$names" | tr '\0' '\n' > "${names%/*}/others"
    sed -zi 's/^[^ ]* //; /^o/d' "$names"
    sort -z -o "$names" "$names"
  done
  [ -e "$copy/live" ] || return 0
  sqlite_recover "$copy/live"
  dump_sqlite "$copy/live" "$copy"
  rm -f "$copy"/live*
}

# Ends the pause that a note names, unless its job does so in time: SECONDS NOTE
# shellcheck disable=SC2016 # Its own shell expands them.
watchdog='for _ in $(seq "$1"); do sleep 1; [ -e "$2" ] || exit 0; done; names=$(cat "$2"); rm "$2" && docker unpause $names'

# Pauses those of the containers that run, for some seconds at most, whatever happens to this shell: SECONDS NAME...
begin_pause() {
  limit=$1 token=$notes/paused-$(date +%s%N)
  shift
  docker ps --filter status=running --format '{{.Names}}' > "$scratch"
  paused=$(grep -xF "$(printf '%s\n' "$@")" "$scratch") || return 0
  printf '%s\n' "$paused" > "$token"
  printf '%s\n' "$watchdog" > "$work/watchdog"
  # As a unit, it outlives the end of a login's session, or of a job on this host.
  set -- /bin/sh "$work/watchdog" "$limit" "$token"
  systemd-run --quiet --collect "--setenv=PATH=$PATH" "$@" 2> /dev/null || (setsid "$@" > /dev/null 2>&1 3>&- &)
  trap end_pause EXIT
  trap 'exit 143' HUP INT TERM
  began=$(date +%s%N)
  # On a busy host, runc may give up before all processes have frozen.
  # shellcheck disable=SC2086 # Each name is a word.
  for attempt in first second last; do
    if docker pause $paused > /dev/null; then break; fi
    docker unpause $paused > /dev/null 2>&1 || :
    if [ $attempt = last ] || is_late; then exit 1; fi
  done
}

end_pause() {
  # shellcheck disable=SC2086 # Each name is a word.
  docker unpause $paused > /dev/null 2>&1 || :
  rm -f "$token"
}

# watch_dump KEY FIRST_DUMP FUNCTION CONTAINER DATABASE: has a server's database dumped again, if files have changed.
watch_dump() { printf '%s\n' "$@" >> "$scratch.dumps"; }

# Starts those dumps, and waits until each has its view of the data. They go on after the pause.
begin_dumps() {
  dumps=
  [ -e "$scratch.dumps" ] || return 0
  while read -r key && IFS= read -r first && read -r function && read -r server && IFS= read -r database; do
    # The night's snapshot has the first dump, and the disk may not have room for both.
    rm -rf "$first" "$work/moment/$key"
    (trap ': > "$scratch.$key"' EXIT; "$function" "$server" "$work/moment/$key" "$database") < /dev/null &
    dumps="$dumps $!:$key"
  done < "$scratch.dumps"
  for dump in $dumps; do
    # Only a short header is written before the transaction begins.
    until is_late || [ -e "$scratch.${dump#*:}" ] || [ -n "$(find "$work/moment/${dump#*:}/dump" -size +3k 2> /dev/null)" ]; do
      sleep 0.05
    done
  done
}

is_late() { [ -n "$paused" ] && [ ! -e "$token" ]; }

# catch_up SNAPSHOT SECONDS CONTAINERS KEY...: prints `KEY FILES BYTES` for each changed item, and then the milliseconds of the pause.
catch_up() {
  night=$1 limit=$2 containers=$3 bytes=0 count=0
  shift 3
  [ -e "$work/watched" ] || fail "the lists from before the copy are gone"
  for key; do
    # An attempt that was cut off may have left a part of its work.
    [ ! -e "$work/moment/$key" ] || rm -rf "$work/moment/$key"
    [ ! -e "$work/lists/$key/first" ] || mv "$work/lists/$key/first" "$work/lists/$key/before"
    has_changed "$work/lists/$key" || continue
    add_missed "$work/lists/$key" "$night"
    amount=$(sum_changes "$work/lists/$key")
    bytes=$((bytes + ${amount#* }))
    read -r kind < "$work/lists/$key/arguments"
    # A dump fits files that haven't changed since before it.
    [ "$kind" = database ] || { count=$((count + 1)); echo "$key $amount"; }
  done
  [ $count != 0 ] || return 0
  [ $((2 * bytes + 100000000)) -lt "$(look_free "$work")" ] || fail "$work lacks the room for $((bytes / 1000000)) MB of changes"
  for key; do
    { read -r kind; IFS= read -r path; } < "$work/lists/$key/arguments"
    [ "$kind" != database ] || [ -s "$work/lists/$key/now" ] || [ ! -e "$path" ] ||
      echo "warning: $path is too large for a pause, and older than the files beside it. \`hold\` can stop its stack"
    [ $bytes -lt 50000000 ] || [ "$kind" != folder ] || copy_changes "$key" early 2> /dev/null
  done

  # shellcheck disable=SC2086 # Each name is a word.
  begin_pause "$limit" $containers
  for key; do
    is_late || copy_changes "$key" paused
  done
  begin_dumps
  if [ -n "$paused" ]; then
    ! is_late || fail "its changes weren't copied within $limit seconds"
    trap - EXIT
    end_pause
    echo "paused $((($(date +%s%N) - began) / 1000000))"
  fi
  for key; do finish_copy "$key"; done
  for dump in $dumps; do wait "${dump%:*}"; done
}

# store_changes OPTION...
store_changes() {
  cd "$work" || exit 1
  mkdir -p moment
  date > moment/time
  # Otherwise, restic would trust its cache, and refer to data that a power cut has taken.
  case $RESTIC_REPOSITORY in
    sftp:*)
      unflushed=$(look_unflushed_files) || set -- --no-cache "$@"
      [ -z "$unflushed" ] || fail "the repository's server has lost files" ;;
  esac
  # It's dated before its night, so that `restic restore latest` still finds the night.
  export TZ=UTC0
  when_unlocked restic backup --quiet "--time=$(date -r watched '+%F %T')" "$@" moment
}

# Writes the entries of a folder to $work/names, as a file `names` has them: FOLDER OTHERS
list_names() {
  find "$1" -printf '%y//%P/\0' > "$work/found"
  grep -azvF -f "$2" "$work/found" > "$work/names"
  sed -zi 's|/$||' "$work/names"
  sort -z -o "$work/names" "$work/names"
}

# fetch_changes SNAPSHOT OPTION...: into $work.
fetch_changes() {
  begin_watching
  read_repository restore "$@" --target "$work" > /dev/null
}

# apply_changes KEY PATH: brings a fetched item to its moment. It prints what is still missing then.
apply_changes() {
  copy=$work/moment/$1
  [ ! -e "$copy/file" ] || mv -T "$copy/file" "$2"
  [ ! -e "$copy/dump" ] || mv "$copy"/* "$2/"
  for round in "$copy/early" "$copy/paused"; do
    [ -d "$round" ] || continue
    # Only entries that `find` has seen are removed, so no link leads out of the folder.
    list_names "$2" "$round/others"
    comm -z -23 "$work/names" "$round/names" > "$work/deleted"
    sed -zi 's|^.//|./|' "$work/deleted"
    (cd "$2" && xargs -0r rm -rf --) < "$work/deleted"
    tar -C "$2" -xpf "$round/files.tar" --numeric-owner --xattrs --xattrs-include='*' 2> "$scratch" || fail "$(cat "$scratch")"
  done
  [ -d "$copy/paused" ] || return 0
  list_names "$2" /dev/null
  comm -z -13 "$work/names" "$copy/paused/names" > "$work/missing"
  head -z -n 1000 "$work/missing" | cut -z -c 4- | tr '\0\n' '\n?'
}
