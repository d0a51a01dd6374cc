# Flushes a small tree, copies beside it such as NAME.before, and the folders above it. Fails for a large one.
rb_flush_tree() {
  path=$1
  [ ! -e "$path" ] || [ -f "$path" ] || [ -d "$path" ] || return
  set +f
  set -- "$path" "${path%/}".*
  set -f
  # A name with a line break makes `sync` fail.
  # shellcheck disable=SC2046
  set -- $(find -H "$@" -type f -o -type d | head -n 65)
  [ $# -le 64 ] && { [ $# -gt 0 ] || [ ! -e "$path" ]; } || return
  while [ -n "$path" ]; do
    path=${path%/*}
    [ ! -d "$path/" ] || set -- "$@" "$path/"
  done
  sync "$@"
}
# Flushes the local disks. A share is written when its files are closed, and may hang if its server is down.
rb_flush_disks() {
  set -- /
  seen=' '
  while IFS=' ' read -r device path type options _; do
    case $type:$device in zfs:* | bcachefs:* | ubifs:* | virtiofs:* | *:/dev/*) ;; *) continue ;; esac
    case $options,$path in ro,* | *,/dev/*) continue ;; esac
    case $seen in *" $device "*) continue ;; esac
    case $path in *\\*) path=$(printf "$(printf %s "$path" | sed 's/%/%%/g')") ;; esac
    if [ -d "$path" ] && [ -r "$path" ]; then seen="$seen$device "; set -- "$@" "$path"; fi
  done < /proc/self/mounts
  sync -f "$@" || echo "runbook: a disk can't be flushed" >&2
}
# Flushes the absolute paths that a command has altered, or without any, the local disks.
rb_flush() (
  command -v sync > /dev/null || exit 0
  IFS='
'
  left=$#
  for tree; do
    rb_flush_tree "$tree" 2> /dev/null || break
    left=$((left - 1))
    [ $left != 0 ] || exit 0
  done
  sync -f /proc/self 2> /dev/null || exec sync
  for path; do
    until [ -z "$path" ] || { [ -d "$path" ] && [ -r "$path" ]; }; do path=${path%/*}; done
    sync -f "$path/" || exit
  done
  rb_flush_disks
)
