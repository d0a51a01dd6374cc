# Replaces the data of a member. $0 is the verb, $1 the text of in-use.sh, and $2 the data folder.
# The file member/runbook-restored has the mark of the restore that made the data.
eval "$1"
data=$2
shift 2

fail() {
  echo "$*" >&2
  exit 1
}

# Renames a folder, but never into another one.
move() {
  [ ! -e "$2" ] || fail "$2 is in the way"
  mv "$1" "$2"
}

refuse_if_running() {
  user=$(user_of "$data") || fail "can't tell whether etcd is running"
  [ -z "$user" ] || fail "etcd is running: $user has the files in $data open. Stop etcd on all members first"
}

# Builds the new data in a work folder. With `-` for the snapshot, it comes on standard input.
build() {
  work=$1 snapshot=$2 sha256=$3 owner=$4 mark=$5 tool=$6
  shift 6
  refuse_if_running
  rm -rf "$work"
  (umask 022 && mkdir -p "$(dirname "$work")")
  mkdir -m 700 "$work"
  if [ "$snapshot" = - ]; then
    snapshot=$work/snapshot
    cat > "$snapshot"
  fi
  [ "$(sha256sum < "$snapshot" | cut -c 1-64)" = "$sha256" ] || fail "the snapshot has changed since it was checked"
  ETCDCTL_API=3 "$tool" snapshot restore "$snapshot" --data-dir "$work/data" "$@"
  echo "$mark" > "$work/data/member/runbook-restored"
  chown -R "$owner" "$work/data"
  sync "$work/data/member/snap/db" "$work/data/member/runbook-restored"
}

# Moves the current data aside, and the new data into their place.
swap() {
  live=$1 kept=$2 new=$3
  refuse_if_running
  [ -d "$new" ] || fail "$new is gone"
  [ ! -e "$live" ] || move "$live" "$kept"
  move "$new" "$live"
}

# Moves the restored data aside, and the earlier data back. A second time, it does nothing.
swap_back() {
  live=$1 kept=$2 mark=$3
  refuse_if_running
  if [ "$(cat "$data/member/runbook-restored" 2> /dev/null)" = "$mark" ]; then
    aside=$live.undone-$(date +%s)
    while [ -e "$aside" ]; do aside=$aside+; done
    move "$live" "$aside"
    echo "note: $live was moved aside to $aside"
  fi
  [ -e "$live" ] || [ ! -e "$kept" ] || move "$kept" "$live"
}

case $0 in
  build) build "$@" ;;
  swap) swap "$@" ;;
  back) swap_back "$@" ;;
  clean) rm -rf "$data.runbook-new" "$data/member.runbook-new" ;;
  *) exit 2 ;;
esac
