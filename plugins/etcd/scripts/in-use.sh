# Finds out whether a process uses the files of a member. The other scripts get this text as their first argument.

# Prints the device and inode of each file.
identity() { stat -L -c %d:%i "$@" 2> /dev/null; }

# Succeeds if a process has locked this file, as etcd does with its database, also from a container.
is_locked() {
  [ -f "$1" ] && command -v flock > /dev/null && ! flock -n -s "$1" true
}

# Prints /proc/PID/fd/N for each open file of any member.
open_member_files() {
  # shellcheck disable=SC2012 # Unlike stat, ls doesn't hang on the files of a dead network share.
  ls -l /proc/[0-9]*/fd 2> /dev/null | awk '
    /^\/proc\/.*:$/ { sub(/:$/, ""); folder = $0; next }
    /\/member\/(snap|wal)\// { sub(/ -> .*/, ""); print folder "/" $NF }'
}

# Succeeds if this open file is a part of the member in this data folder, or was one until somebody deleted it.
belongs_to() {
  if file=$(identity "$1") && identity "$2/member/snap/db" "$2"/member/wal/* | grep -qx "$file"; then return 0; fi
  case $(readlink "$1") in
    "$(readlink -f "$2" || echo "$2")"/member/*) [ "$(identity "${1%/fd/*}/root/")" = "$(identity /)" ] ;;
    *) return 1 ;;
  esac
}

# Prints who uses the member in this data folder, or nothing.
user_of() {
  for open in $(open_member_files); do
    if belongs_to "$open" "$1"; then
      process=${open#/proc/}
      echo "process ${process%%/*} ($(cat "${open%/fd/*}/comm"))"
      return
    fi
  done
  if is_locked "$1/member/snap/db"; then echo "a process"; fi
}
