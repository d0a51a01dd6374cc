# Checks, copies and repairs a repository. The other copy is in $RESTIC_FROM_REPOSITORY.
# shellcheck disable=SC2154 # jobs.sh sets $scratch, and restic.sh the others.

# Prints the bytes of all data in use: SECONDS
look_size() {
  [ -d "$RESTIC_CACHE_DIR" ] || set -- "$1" --no-cache
  timeout -s KILL "$1" restic --no-lock ${2:+"$2"} stats --json --mode raw-data > "$scratch"
  summary_number total_size
}

# Reads one small file. restic loads the whole index for that: SNAPSHOT PATH
look_sample() {
  [ -d "$RESTIC_CACHE_DIR" ] || set -- --no-cache "$@"
  timeout -s KILL 300 restic --no-lock dump "$@" > /dev/null && return
  [ $? != 137 ] || fail 'no answer came in five minutes'
  return 1
}

# Prints `USER HOME` for each account, and for the scheduled jobs.
list_homes() { getent passwd | awk -F : '{ print $1, $6 }'; echo root /var/lib/runbook-jobs/home; }

# Prints the public halves of the SSH keys that have no passphrase.
look_own_keys() {
  list_homes | while read -r _ home; do
    for file in "$home"/.ssh/*; do
      [ -f "$file" ] && grep -q 'PRIVATE KEY' "$file" || continue
      (umask 077; cat "$file" > "$scratch.key")
      ssh-keygen -y -P '' -f "$scratch.key" 2> /dev/null || :
    done
  done
}

# Prints each line of authorized_keys, behind its user.
look_accepted_keys() {
  names=$(/usr/sbin/sshd -T 2> /dev/null | sed -n 's/^authorizedkeysfile //p')
  list_homes | while read -r user home; do
    for file in $names .ssh/authorized_keys .ssh/authorized_keys2; do
      case $file in *%*) file=$(echo "$file" | sed "s|%h|$home|; s|%u|$user|") ;; esac
      case $file in /*) ;; *) file=$home/$file ;; esac
      [ ! -f "$file" ] || awk -v user="$user" '/^[ \t]*[^ \t#]/ { print user, $0 }' "$file"
    done
  done
}

# Prints a file of a folder that a user could change: USER FOLDER
look_writable() {
  id "$1" > /dev/null 2>&1 || return 0
  cd /
  runuser -u "$1" -- find "$2/" -maxdepth 2 -name lost+found -prune -o -writable -print -quit
}

# Tries the login in the environment. Without one for S3, restic would ask a cloud's metadata service for it.
look_login() {
  case ${AWS_ACCESS_KEY_ID:+key}$RESTIC_REPOSITORY in s3:*) set -- -o s3.unsafe-anonymous-auth=true ;; esac
  timeout -s KILL 30 restic --no-lock --no-cache "$@" cat config > /dev/null
}

# Lets a user's group read a repository. restic gives new files the group's rights of `config`: USER FOLDER
share_folder() {
  group=$(id -g "$1" 2> /dev/null) || return 0
  find "$2/" ! -type l ! -gid "$group" -exec chgrp "$group" {} +
  find "$2/" -type d ! -perm -2050 -exec chmod 2750 {} + -o -type f ! -perm -040 -exec chmod 440 {} +
}

create_anew() { restic init --copy-chunker-params > /dev/null; }

make_parent() { (umask 022; mkdir -p "$(dirname "$1")"); }

# Sets room aside, which forget_snapshots gives back on a full disk: MEGABYTES
keep_reserve() {
  ! on_storage ls runbook-reserve > /dev/null || return 0
  head -c "$(($1 * 1000000))" /dev/urandom > "$scratch.reserve"
  on_storage put "$scratch.reserve" runbook-reserve > /dev/null
}

# Prints restic's first complaints, and exits with 3, if the repository is damaged: OPTION
check_data() {
  cache=$RESTIC_CACHE_DIR/check-$(repository_digest | cut -c 1-16)
  rm -rf "$cache"
  (umask 077; mkdir -p "$cache")
  ! (when_unlocked restic check "--cache-dir=$cache" "$1") || return 0
  grep -q 'contains errors\|returned errors' "$scratch.said" || exit 1
  grep -v '^Load(\|^$' "$scratch.said" | head -n 2 | cut -c 1-200
  exit 3
}

# Adds a record. It's dated long ago, so that `restic restore latest` finds a backup: OPTION...
write_record() { when_unlocked write_marker '--time=2001-01-01 12:00:00' "$@"; }

# Prints `kept` if that fails, as on an append-only server: ID...
drop_records() { [ $# = 0 ] || timeout 30 restic forget -- "$@" > /dev/null || echo kept; }

# copy_snapshots ID...
copy_snapshots() {
  [ $# = 0 ] || when_unlocked restic --no-lock copy -- "$@"
  make_parent "$known_repositories"
  remember_repository
}

# restic passes over a snapshot that it can't read or write, and still succeeds.
change_tags() {
  when_unlocked restic tag "$@"
  ! grep -qi ignoring "$scratch.said" || fail "$(cat "$scratch.said")"
}

# Lists the ids of all snapshots, whether they can be read or not.
look_snapshot_files() { read_repository list snapshots; }

set_snapshots_aside() {
  for id; do
    on_storage rename "snapshots/$id" "damaged-snapshot-$id" || fail "remove the damaged file snapshots/$id from the repository"
  done
}

# Reads all data. If some are damaged, it prints `damaged`, and takes them out of the index. restic salvages the rest
# of each damaged pack, and keeps a copy of it in the current folder.
salvage_packs() {
  return_held_packs
  restic --no-lock --no-cache list blobs > /dev/null || when_unlocked restic --no-cache repair index
  code=0
  (check_data --read-data) > /dev/null || code=$?
  [ $code = 3 ] || return $code
  echo damaged
  packs=$(sed -n 's/^restic repair packs //p' "$scratch.said")
  mkdir -p /var/lib/runbook-backup/.damaged
  cd /var/lib/runbook-backup/.damaged || exit 1
  for pack in $packs; do
    [ ! -e "pack-$pack" ] || mv --backup=numbered "pack-$pack" "earlier-$pack"
    (when_unlocked restic --no-cache repair packs "$pack") || :
  done
  when_unlocked restic --no-cache repair index
}

# Writes `SNAPSHOT file|other PATH` to $scratch.damage for all that can't be restored: ID...
list_damage() {
  read_repository repair snapshots --dry-run "$@" > "$scratch"
  awk '
    $1 == "snapshot" { id = $2 }
    /^  dir "|^  file ".*removed missing content$/ {
      kind = $1 == "file" && !/\\/ ? "file" : "other"
      sub(/^[^"]*"/, ""); sub(/": [^"]*$/, "")
      print id, kind, $0
    }' "$scratch" > "$scratch.damage"
}

# Prints five of those lines for each snapshot and kind, and then `SNAPSHOT count NUMBER`, also for the sound ones.
look_damage() {
  list_damage --
  awk '
    is_log { if ($1 == "snapshot") print $2, "count", count[$2] + 0; next }
    { count[$1]++ }
    shown[$1, $2]++ < 5' "$scratch.damage" is_log=1 "$scratch"
}

# Fetches the missing data of some snapshots of the other copy. restic skips a snapshot that it finds here, so the filter
# hides them all. That leaves twins: ID...
copy_again() {
  ! (when_unlocked restic --no-lock copy --host _none -- "$@") || return 0
  for id; do (when_unlocked restic --no-lock copy --host _none -- "$id") || :; done
}

# Stores the damaged files again, as far as this host has them. Unchanged ones fill the gaps: OPTION...
reread_originals() {
  list_damage --
  sed -n 's/^[^ ]* file //p' "$scratch.damage" | sort -u | while IFS= read -r file; do
    [ ! -f "$file" ] || printf '%s\n' "$file"
  done > "$scratch.files"
  [ ! -s "$scratch.files" ] || when_unlocked restic backup --force --files-from-verbatim "$scratch.files" "$@"
}

# Takes the damaged files out of a snapshot, and tags its successor: ID TAG
remove_damaged_files() {
  list_damage "$1"
  sed -n 's/[][*?]/\\&/g; s/\$/$$/g; s/ $/[ ]/; s/^[^ ]* file //p' "$scratch.damage" > "$scratch.files"
  [ ! -s "$scratch.files" ] || when_unlocked restic rewrite --forget --exclude-file "$scratch.files" "$1"
  look_snapshots > "$scratch.all"
  successor=$(sed -n "/^.original.:.$1/{n;p;}" "$scratch.all" | cut -d '"' -f 4)
  change_tags --add "$2" "${successor:?}"
}

remove_snapshots() { [ $# = 0 ] || when_unlocked restic forget -- "$@"; }

# Describes a path, and the first entries of a folder, as JSON: SNAPSHOT PATH
look_entries() {
  read_repository ls --json -- "$1" "$2" > "$scratch"
  sed -n 2,2002p "$scratch"
}

# Prints `SNAPSHOT BYTES DATE TIME` for each snapshot that has a path: PATH PATTERN OPTION...
look_versions() {
  export WANTED="$1"
  shift
  { read_repository find --long "$@" && echo complete; } | awk '
    /^Found matching/ { id = $6 }
    substr($0, index($0, "/")) == ENVIRON["WANTED"] { print id, $1 ~ /^d/ ? "-" : $4, $5, $6 }
    END { exit $0 != "complete" }'
}

look_home() { read_repository dump -- "$1" /home | head -c 3000000; }

# store_home FILE OPTION...
store_home() { file=$1; shift; when_unlocked write_home "$@"; }

write_home() { restic backup '--time=2001-01-01 12:00:00' --force --stdin --stdin-filename home "$@" < "$file"; }
