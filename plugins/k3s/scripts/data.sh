# Moves the data of a stopped server aside, and gives it others. $0 is the verb, $1 k3s' data folder, and $2 the name
# of the recovery.
PATH=$PATH:/usr/local/bin
data=$1 server=$1/server kept=$1/server.before-$2 staged=$1/restore-$2

# Moves the server's folder to a new name that has $1 in it.
move_aside() {
  [ -e "$server" ] || return 0
  aside=$(mktemp -d "$server.$1-XXXXXX")
  rmdir "$aside"
  mv "$server" "$aside"
  echo "note: $server was moved aside to $aside"
}

# Restores the snapshot. k3s may end with exit code 0 after a failure, too, so its words and its database must be there.
reset_etcd() {
  log=$staged/reset.log settings=/etc/rancher/k3s/config.yaml s3='' code=0
  # With settings for S3, it would look for the file there.
  ! grep -qsE '^.?etcd-s3.?: *.?true' $settings $settings.d/*.yaml || s3=--etcd-s3=false
  k3s server --data-dir="$data" --cluster-reset --cluster-reset-restore-path="$staged/data" \
    --token-file="$staged/token" ${s3:+"$s3"} > "$log" 2>&1 || code=$?
  if ! grep -q 'cluster membership has been reset' "$log" || [ ! -s "$server/db/etcd/member/snap/db" ]; then
    tail -n 5 "$log" >&2
    echo "k3s hasn't restored the snapshot, and has ended with exit code $code" >&2
    exit 1
  fi
  # k3s prints these words last, so only its shutdown can have failed.
  [ $code = 0 ] || echo "note: k3s has restored the snapshot, but has then ended with exit code $code"
}

place() {
  datastore=$1 mark=$2
  if [ ! -e "$kept" ] || [ ! -e "$staged/token" ]; then
    echo "$kept or $staged is missing: k3s/prepare creates them" >&2
    exit 1
  fi
  move_aside unfinished
  umask 077
  mkdir -p "$server/db"
  cp "$staged/token" "$server/token"
  case $datastore in
    sqlite)
      cp "$staged/data" "$server/db/state.db"
      [ ! -e "$staged/data-wal" ] || cp "$staged/data-wal" "$server/db/state.db-wal" ;;
    etcd) reset_etcd ;;
  esac
  sync -f "$server"
  printf '%s\n' "$mark" > "$server/restored"
}

case $0 in
  keep) mkdir -p "$server"; mv "$server" "$kept" ;;
  kept) [ -e "$kept" ] ;;
  put-back) [ ! -e "$kept" ] || { move_aside undone; mv "$kept" "$server"; rm -rf "$staged"; } ;;
  # A folder keeps its inode when it's moved.
  identity) [ -z "$(ls -A "$server" 2> /dev/null)" ] || stat -c %i "$server" ;;
  place) place "$3" "$4" ;;
  placed) [ "$(cat "$server/restored" 2> /dev/null)" = "$3" ] ;;
  *) exit 2 ;;
esac
