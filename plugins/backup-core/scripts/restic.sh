# Runs restic. The repository and its password are in the environment.
# shellcheck disable=SC2154 # jobs.sh sets $notes and $scratch.
export RESTIC_CACHE_DIR="${RESTIC_CACHE_DIR:-/var/cache/restic}" RESTIC_PROGRESS_FPS=0.5

# Reads without a lock, since a host that died may have left one, and without creating a cache.
read_repository() {
  [ -d "$RESTIC_CACHE_DIR" ] || set -- --no-cache "$@"
  restic --no-lock "$@"
}

# Prints the members of the snapshots' JSON that matter, a line each. The id ends a snapshot.
look_snapshots() { list_snapshots '"/var/lib/runbook-compose/stacks.json"'; }

# look_snapshots_of NAME...: also prints their paths.
look_snapshots_of() {
  for name; do
    shift
    set -- "$@" "--host=$name"
  done
  list_snapshots "\"paths\":$json_list" "$@"
}

json_list='\[("([^"\\]|\\.)*",?)*\]'

# restic would go on trying a wrong bucket or key for a quarter of an hour.
check_server() {
  timeout -s KILL 30 restic --no-lock --no-cache cat config > /dev/null 2> "$scratch" || [ $? != 137 ] ||
    fail "restic gave up after 30 seconds. $(head -n 1 "$scratch")"
}

# list_snapshots PATTERN OPTION...
list_snapshots() {
  pattern='"(time|hostname|id|original|parent)":"[^"]*"|"tags":'"$json_list|$1"
  shift
  case ${RESTIC_REPOSITORY:-/} in /* | local:* | sftp:*) ;; *) check_server ;; esac
  read_repository snapshots --json "$@" > "$scratch"
  grep -oE "$pattern" "$scratch" || grep -qxE '\[\]|null' "$scratch"
}

# Reads a long listing that ends with `complete`, and prints `FILES BYTES` for each path: PATH...
# A file counts for the innermost one. restic writes the setuid, setgid and sticky bits in front of the permissions.
sum_amounts() {
  printf '%s\n' "$@" > "$scratch.paths"
  LIST=$scratch.paths awk '
    BEGIN { while ((getline path < ENVIRON["LIST"]) > 0) { sub(/\/$/, "", path); paths[++count] = path; files[path] = 0 } }
    $1 ~ /^[-ugt]+[-r][-w][-x]/ && $4 ~ /^[0-9]+$/ {
      path = substr($0, index($0, "/"))
      if (!(path in files)) {
        if (folder == "" || index(path, folder) != 1 || index(substr(path, length(folder) + 1), "/")) {
          folder = owner = path
          sub(/[^\/]*$/, "", folder)
          while (sub(/\/[^\/]*$/, "", owner) && !(owner in files));
        }
        path = owner
      }
      files[path]++; bytes[path] += $4
    }
    { is_complete = $0 == "complete" }
    END {
      for (i = 1; i <= count; i++) printf "%.0f %.0f\n", files[paths[i]], bytes[paths[i]]
      exit !is_complete
    }'
}

# look_saved_amounts SNAPSHOT PATH...
look_saved_amounts() {
  listed=$1
  shift
  { read_repository ls --long "$listed" && echo complete; } | sum_amounts "$@"
}

# look_amounts OUTERMOST... -- PATH...: counts the files on the host in the same way.
look_amounts() {
  for path; do
    [ "$path" != -- ] || { echo complete; break; }
    [ ! -e "$path" ] || find "$path" -type f -exec stat -c '-rw- 0 0 %s %n' {} + || break
  done | { while [ "$1" != -- ]; do shift; done; shift; sum_amounts "$@"; }
}

# read_through SNAPSHOT PATH: has restic decrypt and check all data of a path, without keeping a copy.
read_through() { read_repository dump -- "$1" "$2" > /dev/null; }

# look_listing SNAPSHOT FOLDER...: prints the entries of the folders.
look_listing() { read_repository ls "$@"; }

look_in_snapshot() { read_repository dump -- "$1" "$2"; }

# look_snapshot_exists ID [FOLDER]: a repository in a folder is asked without its key.
look_snapshot_exists() {
  if [ $# = 2 ]; then ls "$2/snapshots/$1"*; else read_repository cat snapshot "$1"; fi > /dev/null
}

# Only digests of the repositories in use are noted, since an address may contain a password.
known_repositories=/var/lib/runbook-backup/.repositories
repository_digest() { printf %s "$RESTIC_REPOSITORY" | sha256sum; }

# create_repository OPTION...
create_repository() {
  ! grep -qsxF "$(repository_digest)" "$known_repositories" ||
    fail "the repository of earlier backups is gone: is its disk mounted? A repair refills it from a second copy. To start a new one, remove $known_repositories"
  # Another host may be creating it, too.
  restic init "$@" > /dev/null || read_repository cat config > /dev/null
}

# when_unlocked COMMAND...: tries again for up to ten minutes while somebody else has locked the repository.
when_unlocked() {
  for _ in $(seq 60); do
    if "$@" > /dev/null 2> "$scratch.said"; then return 0; fi
    ! remove_invalid_lock || continue
    grep -qE 'already locked|invalid lock file' "$scratch.said" || break
    progress "waiting: the repository is locked"
    restic unlock > /dev/null 2>&1 || : # This only removes locks of processes that are gone.
    sleep 10
  done
  fail "$(grep . "$scratch.said" || echo 'restic got no answer in time')"
}

# A power cut can leave a lock full of zeros. It never expires, and `restic unlock` passes over it.
remove_invalid_lock() (
  lock=$(sed -n 's|.*invalid lock file.*lock/\([0-9a-f]*\).*|\1|p' "$scratch.said")
  [ -n "$lock" ] && locks=$(read_repository list locks) && lock=$(echo "$locks" | grep "^$lock") || exit 1
  ! on_storage rm "locks/$lock" > /dev/null || exit 0
  # On other servers, restic can only remove all locks. Nobody gets a new one meanwhile, so the sound ones end.
  for other in $locks; do
    [ "$other" = "$lock" ] || read_repository cat lock "$other" 2>&1 | grep -q 'invalid data' || exit 1
  done
  restic unlock --remove-all > /dev/null
)

wait_for_repository() { when_unlocked restic cat config; }

# restic would go on trying a read-only repository for a quarter of an hour.
write_marker() {
  echo 'The tags have the result of a test restore.' | timeout 120 restic backup --force --stdin --stdin-filename proof "$@"
}

# record_proof OPTION...
record_proof() { when_unlocked write_marker "$@"; }

# forget_snapshots NAME ID...: removes them, and then the data that no snapshot has any more.
forget_snapshots() {
  case $RESTIC_REPOSITORY in sftp:*) held=runbook-held-$1 ;; *) held='' ;; esac
  shift
  if (when_unlocked forget_and_prune ${held:+--max-repack-size=0} -- "$@"); then
    if drop_held_packs; then repack_over_sftp; fi
    return 0
  fi
  was_full
  # On a full disk, restic can write neither its lock nor its index.
  on_storage rm runbook-reserve || :
  when_unlocked restic forget -- "$@"
  when_unlocked restic prune --max-repack-size 0
  drop_held_packs || :
}

forget_and_prune() { restic forget --prune "$@" > "$scratch.pruned"; }

was_full() { grep -qi 'no space\|quota' "$scratch.said"; }

# restic removes repacked packs before an SFTP server has flushed their successors, so a power cut would take data of
# every night. Hard links in $held keep them until a later pruning. It's only done once a tenth, and 100 MB, are unused.
repack_over_sftp() {
  unused=$(grep '^unused size after prune: ' "$scratch.pruned") || return 0
  echo "$unused" | grep -qE '([0-9]{3}\.[0-9]* M|G|T)iB \([0-9]{2,}\.' || return 0
  read_repository list packs > "$scratch.packs"
  if ! on_storage "$(echo "mkdir $held"; sed -E "s|(..).*|ln data/\\1/& $held/&|" "$scratch.packs")" > /dev/null; then
    echo "warning: ${unused#*: } stay unused, since making hard links on the server failed: run \`restic prune\` there"
    drop_held_packs
    return 0
  fi
  # The next night needs room, too.
  room=$(look_repository_room) || :
  mkdir -p "${last_repack%/*}"
  touch "$last_repack"
  (when_unlocked restic prune ${room:+"--max-repack-size=$((room / 2))"}) || was_full
  touch "$last_repack"
}

# It's called once restic has found all data in use. It fails within an hour of a repack: some servers flush late.
drop_held_packs() {
  last_repack=/var/lib/runbook-backup/.$held storage_limit=86400
  [ -n "$held" ] && [ -z "$(find "$last_repack" -mmin -60 ! -newer "$scratch.said" 2> /dev/null)" ] || return
  on_storage "$(printf '%s\n' "-rm $held/*" "rmdir $held")" > /dev/null 2>&1 || :
}

# Puts the held packs back, for a rebuild of the index.
return_held_packs() {
  case $RESTIC_REPOSITORY in sftp:*) storage_limit=86400 ;; *) return 0 ;; esac
  on_storage '-ls -1 runbook-held-*/*' > "$scratch.held" 2> /dev/null
  links=$(sed -nE 's|^runbook-held-[^/]*/((..)[0-9a-f]*)$|-ln & data/\2/\1|p' "$scratch.held")
  [ -z "$links" ] || on_storage "$links" > /dev/null 2>&1
}

# on_storage COMMAND ARG...: runs a command of sftp in the folder of a local or SFTP repository. It fails for others.
on_storage() (
  place=${RESTIC_REPOSITORY#local:}
  case $place in
    /*)
      verb=$1
      shift
      cd "$place" && case $verb in put) cp "$@" ;; rename) mv "$@" ;; df) df -Pk . ;; *) "$verb" "$@" ;; esac
      exit ;;
    sftp://*) folder=${place#sftp://*/}; server=${place%"/$folder"} ;;
    sftp:*) place=${place#sftp:}; folder=${place#*:} server=${place%%:*} ;;
    *) exit 1 ;;
  esac
  printf 'cd "%s"\n%s\n' "$folder" "$*" | timeout "${storage_limit:-120}" sftp -q -b - -- "$server"
)

# Prints the free bytes on the repository's disk, unless its server doesn't tell them.
look_repository_room() {
  case $RESTIC_REPOSITORY in /* | local:/* | sftp:*) ;; *) return 0 ;; esac
  on_storage df > "$scratch" || { on_storage ls config > /dev/null; return; }
  awk '/Avail/ { at = /Mounted/ ? 4 : 3; getline; if ($(at - 2) > 0) printf "%.0f\n", 1024 * $at }' "$scratch"
}

# Prints the empty indexes and snapshots of an SFTP repository.
look_unflushed_files() {
  on_storage "$(printf 'ls -ln %s\n' index snapshots)" > "$scratch" || return
  awk '/^-/ && $5 == "0" && $NF ~ /^[a-z]*\/[0-9a-f]*$/ { print $NF }' "$scratch"
}

# The index is rebuilt first, since only these files show that it's needed. That drops the empty indexes.
remove_unflushed_files() {
  return_held_packs
  when_unlocked restic --no-cache rebuild-index
  for file in $(look_unflushed_files); do on_storage rm "$file" > /dev/null; done
}

look_snapshots_are_gone() {
  read_repository list snapshots > "$scratch"
  ! grep -qF "$(printf '%s\n' "$@")" "$scratch"
}

# Prints bytes, speed and time left for one of restic's status lines.
describe_status() {
  awk '
    function field(name) { return match($0, "\"" name "\":[0-9]+") ? substr($0, RSTART + length(name) + 3) + 0 : 0 }
    function size(bytes) { return bytes < 1e9 ? sprintf("%.0f MB", bytes / 1e6) : sprintf("%.1f GB", bytes / 1e9) }
    {
      done = field("bytes_done") + field("bytes_restored") + field("bytes_skipped")
      total = field("total_bytes"); seconds = field("seconds_elapsed")
      if (!done || !seconds) exit
      if (!total) { printf "%s, %s/s\n", size(done), size(done / seconds); exit }
      left = total > done ? (total - done) * seconds / done : 0
      left = left < 90 ? sprintf("%d s", left) : sprintf("%.0f min", left / 60)
      printf "%s of %s, %s/s, %s left\n", size(done), size(total), size(done / seconds), left
    }'
}

# with_progress COMMAND...: shows restic's status lines, and keeps its other output in $scratch and $scratch.said.
# Sets $code.
with_progress() {
  { code=0; "$@" 2> "$scratch.said" || code=$?; echo "$code" > "$scratch.code"; } | while IFS= read -r line; do
    case $line in
      *'"message_type":"status"'*) printf '%s\n' "$line" | describe_status >&3 ;;
      *) printf '%s\n' "$line" ;;
    esac
  done > "$scratch"
  read -r code < "$scratch.code"
}

# back_up ARG...: prints the snapshot's id, the bytes that were added and the number of files,
# and then `unread WHAT` for what it couldn't read. That needs files.sh.
back_up() {
  # The scan only tells the time that is left. It's asked to be left out where it's a large part of the work.
  [ "$1" != --no-scan ] || restic backup --help | grep -q -e --no-scan || shift
  with_progress restic backup --json "$@"
  if [ "$code" != 0 ] && grep -qE 'already locked|invalid lock file' "$scratch.said"; then
    wait_for_repository
    with_progress restic backup --json "$@"
  fi
  case $code in 0 | 3) ;; *) fail "$(tail -n 5 "$scratch.said")" ;; esac
  snapshot=$(sed -n 's/.*"snapshot_id":"\([0-9a-f]*\)".*/\1/p' "$scratch")
  echo "snapshot $snapshot $(summary_number data_added) $(summary_number total_files_processed)"
  list_unread | head -n 20 | sed 's/^/unread /'
  # Since 0.15, restic gives the whole id.
  [ ${#snapshot} != 8 ] || ! ignores_exceptions || list_dropped "$@"
}

# A file that was removed during the copy is no loss. One that is there and can't be read is.
list_unread() {
  sed -n 's/ does not exist, skipping$//p' "$scratch.said"
  sed -nE 's/\\u0026/\&/g; s/\\u003c/</g; s/\\u003e/>/g; s/.*"item":"([^"]+)".*/\1/p' "$scratch.said" > "$scratch.unread"
  [ "$code" = 0 ] || [ -s "$scratch.unread" ] || printf 'what restic complains about: %s\n' "$(tail -n 1 "$scratch.said")"
  while IFS= read -r unread; do
    case $unread in *\\*) ;; *) exists "$unread" || ! (check_missing "$unread") 2> /dev/null || continue ;; esac
    printf '%s\n' "$unread"
  done < "$scratch.unread"
}

summary_number() { sed -n "s/.*\"$1\":\([0-9]*\).*/\1/p" "$scratch"; }

# Before 0.13, restic accepts patterns with `!`, and ignores them.
ignores_exceptions() { restic version | grep -qE '^restic 0\.([0-9]|1[0-2])\.'; }

# list_dropped ARG...: prints the paths that such a pattern should have let into the snapshot, and that it lacks.
list_dropped() {
  read_repository ls "$snapshot" > "$scratch"
  for arg; do
    case $arg in --exclude=!*) path=$(printf '%s\n' "${arg#*!}" | sed 's/\\\(.\)/\1/g') ;; *) continue ;; esac
    case $path in
      /var/lib/runbook-*) ! grep -qxF "${path%/*}" "$scratch" || find "$path" ;;
      *) printf '%s\n' "$path" ;;
    esac
  done | awk 'pass == 1 { lacking[$0]; next } { delete lacking[$0] } END { for (path in lacking) print "dropped " path }' \
    pass=1 - pass=2 "$scratch"
}

# remember_backup CATALOG: after back_up, keeps the catalog here, so that the next night needn't fetch it.
remember_backup() {
  { echo "$snapshot"; cat "$1"; } > "$notes/last-backup.new"
  sync "$notes/last-backup.new"
  mv "$notes/last-backup.new" "$notes/last-backup"
  remember_repository
}

remember_repository() {
  digest=$(repository_digest)
  grep -qsxF "$digest" "$known_repositories" || (umask 077; printf '%s\n' "$digest" >> "$known_repositories")
}

# From the cache, this would bring back a snapshot that the server has lost with its data.
tag_snapshot() { restic --no-cache tag --add "$2" "$1" > /dev/null; }

# fetch_files SNAPSHOT TARGET [FOLDER PATH]... -- OPTION...: restores into TARGET, where each PATH leads to a FOLDER.
# So one restic writes to several disks. Only that process sees the mounts.
fetch_files() {
  # Without the host's cache, it still needs one of its own: it reads each folder several times.
  [ "$RESTIC_CACHE_DIR" != /dev/null ] || set -- "$@" "--cache-dir=$2.cache"
  case $(restic restore --help) in *--sparse*) set -- "$@" --sparse ;; esac
  case $* in *--sparse) ;; *--include=!*) ! ignores_exceptions || fail "this needs restic 0.14: see system/backup-tools" ;; esac
  if [ "$3" = -- ]; then namespace=''; else namespace='unshare --mount'; fi
  # shellcheck disable=SC2016,SC2086 # The inner shell expands them, and $namespace has two words.
  with_progress $namespace sh -ec '
    snapshot=$1 target=$2
    shift 2
    mkdir -p "$target"
    while [ "$1" != -- ]; do
      mkdir -p "$1" "$target$2"
      mount --bind "$1" "$target$2"
      shift 2
    done
    shift
    exec restic restore "$snapshot" --json --no-lock --target "$target" "$@"' sh "$@"
  [ "$code" != 0 ] || return 0
  head -n 1000 "$scratch.said"
  fail "$(tail -n 3 "$scratch.said")"
}

# fetch_path SNAPSHOT PATH TARGET [OPTION]: restores one path below a new folder.
fetch_path() {
  rm -rf "$3" "$3.cache"
  (umask 077 && mkdir "$3")
  include=--include=$(printf %s "$2" | sed 's/[][*?\\]/\\&/g')
  [ "$2" != / ] || include=
  fetch_files "$1" "$3" -- ${4:+"$4"} ${include:+"$include"}
}
