# Reads a plain folder as a snapshot: an old disk, a copy by rsync, or a night of rsnapshot. No link is followed.
# shellcheck disable=SC2154 # begin.sh and backup.sh set the variables.

# Prints the folders at the top of the backup, the paths that tell a host's root from others, and its last change.
list_folders() (
  cd "$repository" || exit
  marks='home|srv|opt|mnt|root|usr|var/lib|etc/passwd|(docker-)?compose\.ya?ml'
  without_writing find . -mindepth 1 -maxdepth 1 -type d -printf 'folder %Ts %P\n'
  without_writing find . -maxdepth 4 -regextype egrep -regex "\./([^/]+/){0,2}($marks)" -printf 'mark %P\n' || :
  without_writing find . -maxdepth 7 -regextype egrep -regex '.*/(overlay2|usr|proc|[a-z]+\.[0-9]+)' -prune -o \
    -type f ! -iregex ".*$archive_ending" ! -newermt tomorrow -printf '%Ts %P\n' | awk '
    { top = substr($0, length($1) + 2); if (!sub(/\/.*/, "", top)) top = "."; if ($1 >= last[top]) last[top] = $1 }
    END { for (top in last) print "changed", last[top], top }'
  printf 'name %s\n' "${PWD##*/}"
)

# walk_tree PATH EXPRESSION...: runs `find` in the snapshot. Its complaints go into the file `unread`.
walk_tree() (
  start=.${1%/}
  check_inside "$archive" "$1"
  shift
  cd "$archive" || exit
  [ -z "$member" ] || set -- -type f -iregex "\./[^/]*$archive_ending" -o "$@"
  while IFS= read -r other; do set -- -samefile "./$other" -prune -o "$@"; done < "$private/others"
  layers='.*/overlay2/(l|[0-9a-z]{25,}(-init)?)|\./var/lib/containerd/.*'
  without_writing find "$start" -regextype egrep -regex "$layers" -prune -o -type s -o "$@" 2>> "$private/unread" ||
    [ -s "$private/unread" ]
)

list_tree() {
  : > "$private/unread"
  walk_tree / -printf '%M %s %TY-%Tm-%TdT%TT %p' \( -type l -printf ' -> %l\n' -o -printf '\n' \) || return
  sed 's/^/unread /' "$private/unread"
}

# pack_tree PATH...: prints an archive of these paths, and of the folders above them.
pack_tree() {
  : > "$private/unread"
  for path; do
    noted walk_tree "$path" -print0
    while path=${path%/*} && [ -n "$path" ]; do printf '.%s\0' "$path"; done
  done | noted without_writing tar --create --directory "$archive" --numeric-owner --sparse --xattrs --xattrs-include='*' \
    --acls --ignore-failed-read --no-recursion --null --no-unquote --files-from - 2>> "$private/unread"
}

# rsync without --delete keeps the log that SQLite had on an earlier night. It would be played over the newer database.
set_stale_logs_aside() {
  find "$folder" -type f \( -name '*-wal' -o -name '*-journal' \) -size +0 -printf '%Ts %p\n' | while read -r time log; do
    [ -f "${log%-*}" ] && [ "$(stat -c %Y "${log%-*}")" -gt $((time + 3600)) ] && look_is_sqlite "${log%-*}" || continue
    : > "$log"
    echo "warning: ${log#"$folder"} is much older than its database, so it stays in the backup"
  done
}

# copy_tree PATH...: copies them below `$folder`, and names what can't be read.
copy_tree() {
  pack_tree "$@" | tar --extract --directory "$folder" --numeric-owner --same-owner --same-permissions --xattrs \
    --xattrs-include='*' --acls --warning=no-timestamp
  all_went_well || fail "$archive can't be copied: $(tail -n 2 "$private/unread")"
  set_stale_logs_aside
  sed -n "1,200s/^\([^ ]*: \)\{0,1\}/warning: missing or incomplete, since it can't be read: /p" "$private/unread"
  [ "$job_mode" = change ] && [ "$(wc -l < "$private/unread")" -gt 200 ] || return 0
  make_private_folder "$notes"
  cat "$private/unread" >> "$notes/unread"
  echo "warning: more files can't be read: $notes/unread names them all"
}
