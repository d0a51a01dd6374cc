# Saves folders, volumes and databases as one snapshot. It's one job, which ends well also if the connection breaks.
# shellcheck disable=SC2154 # items.sh and the core's libraries set the variables.

# Prints the folder of a volume, and `hidden` if it has to be mounted first: NAME
look_volume() {
  containers volume inspect -f '{{.Mountpoint}}' "$1" 2> /dev/null || return 0
  [ -n "$(plain_volume_folder "$1")" ] || echo hidden
}

# save_backup CREATE LEDGER OPTIONS -paths ... -exclude ... -volumes ... -databases ... -tags ... -attach ...
# The file OPTIONS has further ones for restic. It prints `item NAME PATH` for each item, `dump FILES BYTES` for each dump,
# `files COUNT` for its own files and the attached ones, `link PATH FOLDER` for links, and then the first line of `back_up`.
save_backup() {
  command -v restic > /dev/null || fail "restic is missing on this host: install it, such as with core/package"
  ! is_half_restored ||
    fail "a restore of $backup is not finished here: run it again, or undo it, before you save what it left"
  make_private_folder "$own"
  trap 'rm -rf "$own/data"; release_all' EXIT
  trap 'exit 143' HUP INT TERM
  [ "$1" = false ] || read_repository cat config > /dev/null 2>&1 || create_repository
  rm -rf "$own/data"
  mkdir "$own/data"
  cp "$2" "$own/data/ledger.json"
  cp "$3" "$scratch.arguments"
  for_each_of -paths add_path "$@"
  for_each_of -attach add_attachment "$@"
  for_each_of -volumes add_volume "$@"
  for_each_of -exclude add_exclusion "$@"
  for_each_of -tags add_tag "$@"

  # It waits for others while everything still runs.
  case $* in *'-containers -services -tags'*) ;; *) wait_for_repository ;; esac
  "${before_backup:-:}" "$@"
  stop_users "$@"
  for_each_of -databases add_database "$@"
  look_file_count "$own/data"
  for_each_of -attach look_file_count "$@"
  set --
  while IFS= read -r argument; do set -- "$@" "$argument"; done < "$scratch.arguments"
  # No pattern of the user's may hit the dumps and the ledger.
  ! grep -q '^--exclude=' "$scratch.arguments" || set -- "$@" "--exclude=!$own/data"
  back_up "$@" "--host=$backup" "$own/data" > "$scratch.result"
  if unread=$(grep -m 1 '^unread ' "$scratch.result"); then
    restic forget "$snapshot" > /dev/null 2>&1 || echo "remove the snapshot $snapshot: it is not whole" >&2
    fail "${unread#unread } cannot be read: nothing was saved"
  fi
  head -n 1 "$scratch.result"
  remember_repository
  "${after_backup:-:}"
}

add_arguments() { printf '%s\n' "$@" >> "$scratch.arguments"; }

add_exclusion() { add_arguments "--exclude=$1"; }

add_tag() { add_arguments "--tag=$1"; }

# restic before 0.19 leaves out what is missing, and says that all is well.
add_attachment() {
  exists "$1" || fail "$1 is missing here: nothing was saved"
  add_arguments "$1"
}

add_path() {
  add_attachment "$1"
  if [ -L "${1%/}" ] && [ -d "$1" ]; then printf 'link\t%s\t%s\n' "$1" "$(readlink -f "$1")"; fi
  printf 'path\t%s\n' "$1" >> "$own/data/manifest"
  printf 'item\t%s\t%s\n' "$1" "$1"
}

add_volume() {
  mount_volume "$1"
  add_arguments "$volume_folder"
  # Compose knows its volumes by their labels, and asks to delete one whose hash differs.
  # shellcheck disable=SC2016 # These are variables of the template.
  options=$(containers volume inspect "$1" -f '{{range $key, $value := .Labels}}
    {{- if ne $key "com.docker.compose.config-hash"}}{{"\t"}}--label={{$key}}={{$value}}{{end}}{{end}}
    {{- range $key, $value := .Options}}{{"\t"}}--opt={{$key}}={{$value}}{{end}}')
  printf 'volume\t%s\t%s%s\n' "$1" "$volume_folder" "$options" >> "$own/data/manifest"
  printf 'item\t%s\t%s\n' "$1" "$volume_folder"
}

add_database() {
  progress "dump $1"
  use_database "$1"
  dump=$own/data/$(plain_name "$1")
  [ ! -e "$dump" ] || dump=$own/data/$(unique_name "$1")
  if [ "$engine" = sqlite ]; then
    find_sqlite_file
    dump_sqlite "$file" "$dump"
    # The dump takes the place of the file, whose copy would be torn.
    for ending in '' -wal -shm -journal; do add_exclusion "$(printf %s "$file" | sed 's/[][*?\\]/\\&/g')$ending"; done
  else
    "dump_$engine" "$container" "$dump" "$database"
    [ "$container" = "$no_container" ] || containers inspect -f '{{.Config.Image}}' "$container" > "$dump/image"
  fi
  printf 'database\t%s\t%s\n' "$1" "$dump" >> "$own/data/manifest"
  printf 'item\t%s\t%s\n' "$1" "$dump"
  printf 'dump %s\n' "$(look_amounts "$dump" -- "$dump")"
}
