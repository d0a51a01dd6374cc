# Reads the backup at $BACKUP_REPOSITORY, with $BACKUP_PASSWORD and $BACKUP_KEY. Nothing here writes to it or locks it.
# shellcheck disable=SC2030,SC2031,SC2154 # begin.sh sets some variables, and each increment has its own $archive.
repository=${BACKUP_REPOSITORY:-}
archive_ending='\.(tar|t[gbx]z|tbz2|tzst)([^/]*\.(gz|zst|xz|bz2|gpg|pgp|age))?'

# Runs a command of a pipeline, and notes if it fails.
noted() { "$@" || : > "$private/failed"; }
all_went_well() { [ ! -e "$private/failed" ]; }

key_file() {
  (umask 077 && printf '%s\n' "$BACKUP_KEY" | tr -d '\r' > "$private/key")
  echo "$private/key"
}

run_restic() {
  need restic restic
  # restic trims a password that it reads from a file.
  password=$(printf '%s\n' "${BACKUP_PASSWORD:-}" | sed 's/^[[:space:]]*//; s/[[:space:]]*$//')
  [ "$password" = "${BACKUP_PASSWORD:-}" ] || restic_with_password --no-cache cat config > /dev/null 2>&1 || password=$BACKUP_PASSWORD
  restic_with_password "$@"
}

restic_with_password() { RESTIC_REPOSITORY=$repository RESTIC_PASSWORD=$password restic --no-lock "$@"; }

# Runs a program with a read-only view of a backup on this host.
without_writing() {
  # shellcheck disable=SC2016 # The inner shell expands them.
  view='mount --rbind "$0" "$0" && mount -o remount,bind,ro "$0" && cd "$PWD" && exec "$@"'
  if [ -d "$repository" ] && unshare -m sh -c "$view" "$repository" true 2> /dev/null; then
    set -- unshare -m sh -c "$view" "$repository" "$@"
  fi
  "$@"
}

# borg's cache and its notes on repositories go into the private folder. It would repair the index of a repository
# even to read it, so it gets a read-only view of one on this host.
run_borg() (
  need borg borgbackup
  export BORG_REPO="$repository" BORG_PASSPHRASE="${BACKUP_PASSWORD:-}" BORG_BASE_DIR="$private/borg" LC_ALL=C.UTF-8
  export BORG_UNKNOWN_UNENCRYPTED_REPO_ACCESS_IS_OK=yes BORG_RELOCATED_REPO_ACCESS_IS_OK=yes
  export BORG_RSH="${BORG_RSH:-ssh -o BatchMode=yes}"
  if [ -n "${BACKUP_KEY:-}" ]; then BORG_KEY_FILE=$(key_file) && export BORG_KEY_FILE; fi
  if [ -d ~/.config/borg/keys ]; then export BORG_KEYS_DIR=~/.config/borg/keys; fi
  without_writing borg --bypass-lock --umask 022 "$@"
)

find_tool() {
  case $repository in
    /*) ;;
    sftp:* | rest:* | s3:* | b2:* | azure:* | gs:* | swift:* | rclone:* | local:*) echo restic; return ;;
    *:*) echo borg; return ;;
    *) fail "the place of a backup is an absolute path or an address" ;;
  esac
  [ -e "$repository" ] || fail "there is nothing at $repository. Is its disk mounted on this host?"
  if [ -f "$repository/config" ] && [ -d "$repository/keys" ]; then echo restic
  elif grep -qsx '\[repository\]' "$repository/config"; then echo borg
  else echo tar; fi
}

# Prints the tool, and then its list of snapshots. With an argument, that has the plain folders, too.
look_catalog() {
  tool=$(find_tool)
  echo "$tool"
  case $tool in
    restic) run_restic --no-cache snapshots --json ;;
    borg) run_borg list --json --format '{hostname}' ;;
    tar) if [ $# = 0 ] || [ ! -d "$repository" ]; then list_archives 2; else list_archives 3; list_folders; fi ;;
  esac
}

# list_archives DEPTH
list_archives() {
  tar --version | grep -q 'GNU tar' || { echo "missing package: tar" >&2; exit 127; }
  if [ -d "$repository" ]; then set -- -maxdepth "$1" -regextype egrep -iregex ".*$archive_ending"; else set --; fi
  # The listing of the plain folders names those that can't be read.
  without_writing find -H "$repository" "$@" -type f -printf '%s %T@ %P\n' > "$private/archives" || [ "${2:-}" = 3 ]
  while read -r bytes time name; do
    printf 'archive %s %s %s\n' "$bytes" "${time%.*}" "$name"
    case $repository/$name in *.tar | *.tar/) describe_home_assistant "$repository${name:+/$name}" ;; esac
  done < "$private/archives"
}

describe_home_assistant() {
  tar -tf "$1" 2> /dev/null | head -n 1 | grep -qEx '(\./)?(backup\.json|[^/]*\.tar(\.gz)?)' || return 0
  tar -tvf "$1" --numeric-owner 2> /dev/null | awk '{ print "member", $3, $6 }'
  printf 'about %s\n' "$(tar -xOf "$1" --no-anchored backup.json 2> /dev/null | head -c 1000000 | tr -d '\r\n')"
}

# look_use TOOL SNAPSHOT MEMBER IS_PROTECTED OTHER...: chooses the snapshot for the following calls. The third and fourth
# are for the archives inside a backup of Home Assistant. The others are the archives that an increment builds on, the
# oldest first, or the entries of a plain folder that are snapshots of their own.
look_use() {
  tool=$1 snapshot=$2 member=$3 is_protected=$4 archive=$repository${2:+/$2}
  shift 4
  for other; do printf '%s\n' "$other"; done > "$private/others"
  [ "$tool" != tar ] || open_archive
}

# for_each_increment cat|tac COMMAND...: runs it for each archive that makes up the snapshot.
for_each_increment() (
  order=$1
  shift
  [ -s "$private/others" ] || { "$@"; exit; }
  printf '%s\n' "$snapshot" | cat "$private/others" - | "$order" | while IFS= read -r increment; do
    archive=$repository/$increment
    { open_archive && "$@"; } < /dev/null || exit
  done
)

# Makes one listing of those of a chain, the newest first. If the newest archive lists its folders, it decides which
# earlier files still exist.
join_increments() {
  [ -s "$private/others" ] || { cat; return; }
  awk -v archives="$(wc -l < "$private/others")" '
    /^block [0-9]+: \*\* Block of NULs/ { ended++; next }
    /^[DNY] / && !ended { has_lists = 1 }
    /^R / { from[ended + 0, ++renames[ended + 0]] = substr($0, 3) "/" }
    /^T / { to[ended + 0, renames[ended + 0]] = substr($0, 3) "/" }
    /^N / && !ended { wanted[path substr($0, 3)] }
    !match($0, /^block [^ ]+ +[^ ]+ +[^ ]+ +[^ ]+ +[^ ]+ +[^ ]+ +/) { next }
    {
      path = substr($0, RLENGTH + 1)
      for (later = ended - 1; later >= 0; later--) for (i = 1; i <= renames[later]; i++)
        if (index(path, from[later, i]) == 1) path = to[later, i] substr(path, length(from[later, i]) + 1)
      $0 = substr($0, 1, RLENGTH) path
    }
    $3 ~ /^[lh]/ { sub(/ (->|link to) .*/, "", path) }
    !ended || path in wanted || !has_lists && !(path in seen) { print; delete wanted[path]; if (!has_lists) seen[path] }
    { plain = "/" path; gsub(/\/(\.?\/)+/, "/", plain) }
    $3 ~ /^[lh]/ && plain in folders { print "escapes", path }
    { while (sub(/\/[^\/]*$/, "", plain) && !(plain in folders)) folders[plain] }
    END {
      for (path in wanted) if (omitted++ < 1000) { sub(/^\.?\//, "", path); print "omits /" path }
      if (ended > archives) print "block 0: ** Block of NULs **"
    }'
}

first_bytes() { od -An -tx1 -N 8 "$1" | tr -d ' \n'; }

# Finds out how the archive is encrypted and compressed, and so tries the key.
open_archive() {
  case $member:$is_protected:$(first_bytes "$archive") in
    ?*:true:*) cipher=securetar; need_securetar ;;
    ?*:*:*) cipher=member ;;
    *:6167652d656e6372) cipher=age ;;
    *:2d2d2d2d2d424547) if head -n 1 "$archive" | grep -q AGE; then cipher=age; else cipher=gpg; fi ;;
    *:8[45c]* | *:c1* | *:c3??0[456]*) cipher=gpg ;;
    *) cipher=none ;;
  esac
  case $cipher in age) need age age ;; gpg) need gpg gnupg ;; esac
  case $cipher:${BACKUP_PASSWORD:-}${BACKUP_KEY:-} in
    age: | gpg: | securetar:) fail "it is encrypted, and there is no password" ;;
  esac
  "decrypt_$cipher" 2> "$private/said" | head -c 512 > "$private/head"
  [ -s "$private/head" ] || [ "$cipher" = none ] || fail "the key does not open it: $(cat "$private/said")"
  case $(first_bytes "$private/head") in
    1f8b*) decompressor=gzip; ! command -v pigz > /dev/null || decompressor=pigz ;;
    28b52ffd*) decompressor=zstd; need zstd zstd ;;
    fd377a585a*) decompressor=xz; need xz xz-utils ;;
    425a68*) decompressor=bzip2; need bzip2 bzip2 ;;
    *) decompressor= ;;
  esac
}

# Prints what is needed to read the chosen archive.
look_format() { echo "$cipher $decompressor"; }

decrypt_none() { cat "$archive"; }

decrypt_member() { tar -xOf "$archive" -- "$member"; }

need_securetar() {
  need /usr/bin/python3 python3
  /usr/bin/python3 -c 'import nacl' 2> /dev/null || need python3-nacl python3-nacl
  /usr/bin/python3 -c 'import cryptography' 2> /dev/null || need python3-cryptography python3-cryptography
}

decrypt_securetar() { decrypt_member | /usr/bin/python3 -c "$securetar_py"; }

# age reads a passphrase only from a terminal, which `script` provides. That terminal may echo it.
decrypt_age() {
  if [ -n "${BACKUP_KEY:-}" ]; then age --decrypt --identity "$(key_file)" "$archive"; return; fi
  # shellcheck disable=SC2016 # The inner shell expands it.
  printf '%s\n' "$BACKUP_PASSWORD" |
    ARCHIVE=$archive SHELL=/bin/sh script -qec 'age --decrypt "$ARCHIVE" >&4 2>&5' /dev/null 4>&1 5>&2 > /dev/null
}

decrypt_gpg() {
  set -- gpg --homedir "$private/gnupg" --batch --quiet --no-symkey-cache --pinentry-mode loopback --passphrase-fd 0
  if [ ! -d "$private/gnupg" ]; then
    mkdir -m 700 "$private/gnupg"
    [ -z "${BACKUP_KEY:-}" ] || printf '%s\n' "${BACKUP_PASSWORD:-}" | "$@" --import "$(key_file)" || return
  fi
  printf '%s\n' "${BACKUP_PASSWORD:-}" | "$@" --skip-verify --decrypt "$archive"
}

# tar also fails for each name that it doesn't find, so its messages decide.
read_tar() {
  tar --file - --numeric-owner --block-number --verbose --quoting-style=literal --warning=none "$@" 2> "$private/tar" ||
    ! grep -v -e ': Not found in archive$' -e 'Exiting with failure status' -e 'Removing leading' "$private/tar" >&2 ||
    : > "$private/failed"
}

# What follows the end of the archive is read, too, because checksums are there.
read_tar_and_rest() {
  read_tar "$@"
  case "$*" in --extract\ --to-stdout*) ;; *) [ -e "$private/failed" ] || cat > /dev/null ;; esac
}

run_tar() {
  case $cipher:$decompressor in
    none:) read_tar "$@" < "$archive" ;;
    none:*) noted "$decompressor" -dc < "$archive" | read_tar_and_rest "$@" ;;
    *:) noted "decrypt_$cipher" | read_tar_and_rest "$@" ;;
    *) noted "decrypt_$cipher" | noted "$decompressor" -dc | read_tar_and_rest "$@" ;;
  esac
}

# look_tree PATH...: prints a summary of the snapshot's files, which has these paths at any depth.
look_tree() {
  case $tool in
    restic) noted run_restic --no-cache ls --long "$snapshot" ;;
    borg) noted run_borg list --format '{mode} {size} {isomtime} {path}{extra}{NL}' "::$snapshot" ;;
    tar) noted for_each_increment tac run_tar --list --full-time --incremental --verbose | join_increments ;;
    tree) noted list_tree ;;
  esac | WANTED=$(printf '%s\n' "$@") awk -v tool="$tool" "$summary_awk"
  all_went_well
}

# Prints the paths in the form in which the tool selects them. tar has to get each way to write one.
selection() {
  for path; do
    case $tool:$path in
      *:/) ;;
      restic:*) printf '%s\n' "$path" | sed 's/[][*?\\]/\\&/g; s/^/--include=/' ;;
      borg:*) printf 'pp:%s\n' "${path#/}" ;;
      tar:*) printf '%s\n' "$path" ".$path" "${path#/}" ;;
    esac
  done
}

# unpack FOLDER PATH...: restores these paths of the snapshot below an empty folder.
unpack() {
  folder=$1
  shift
  [ "$tool" != tree ] || { copy_tree "$@"; return; }
  selection "$@" > "$private/selection"
  set --
  while IFS= read -r line; do set -- "$@" "$line"; done < "$private/selection"
  case $tool in
    restic)
      if restic restore --help | grep -e --sparse > /dev/null; then set -- "$@" --sparse; fi
      run_restic --cache-dir "${restic_cache:-$private/cache}" restore "$snapshot" --target "$folder" --quiet "$@" ;;
    borg) (cd "$folder" && run_borg extract --numeric-ids "::$snapshot" "$@") ;;
    tar) for_each_increment cat unpack_archive "$@" ;;
  esac
}

# Has the tool decrypt and check all data of the snapshot, without keeping a copy.
read_snapshot() {
  case $tool in
    restic) run_restic --no-cache dump "$snapshot" / ;;
    borg) run_borg extract --dry-run "::$snapshot" ;;
    tree) pack_tree / | cat; [ ! -s "$private/unread" ] || fail "$(head -n 3 "$private/unread")" ;;
    tar) for_each_increment cat run_tar --list --no-seek; all_went_well || fail "the archive can't be read" ;;
  esac > /dev/null
}

# tar doesn't notice an archive that ends between two members.
unpack_archive() {
  # tar only renames folders if it unpacks all of an increment.
  if [ ! -s "$private/others" ]; then set -- -- "$@"
  elif [ "$job_mode" = change ]; then set -- --incremental
  else set -- --incremental -- "$@"; fi
  run_tar --extract --directory "$folder" --same-owner --same-permissions --xattrs --xattrs-include='*' --acls \
    --no-wildcards --no-unquote "$@" | tail -n 1 > "$private/last"
  all_went_well || fail "the archive can't be unpacked"
  grep -q 'Block of NULs' "$private/last" || fail "the archive is cut short"
}

# Fails if a symbolic link of the backup is on the way from the folder $1 to its path $2.
check_inside() {
  [ "$1" = / ] || [ "$2" = / ] || [ "$(realpath -m -- "$1${2%/*}")" = "$(realpath -- "$1")${2%/*}" ] ||
    fail "$2 is behind a symbolic link in the backup"
}

print_file() {
  case $tool in
    restic) run_restic --no-cache dump "$snapshot" "$1" ;;
    borg) run_borg extract --stdout "::$snapshot" "pp:${1#/}" ;;
    tree) check_inside "$archive" "$1/x"; without_writing cat "$archive$1" ;;
    tar) rm -f "$private/found"; for_each_increment tac print_member "$1" ;;
  esac
}

print_member() {
  [ ! -e "$private/found" ] || return 0
  run_tar --extract --to-stdout --no-wildcards --no-unquote -- "$1" ".$1" "${1#/}"
  ! grep -q '^block [0-9]*: [^*]' "$private/tar" || : > "$private/found"
}

look_docker() {
  if command -v docker && { docker compose version || command -v docker-compose; }; then echo yes >&3; fi 3>&1 > /dev/null 2>&1
}

# Prints the same as long as a snapshot is there.
look_is_there() {
  case $1 in
    restic) if [ -d "$repository" ]; then ls "$repository/snapshots/$2"; else run_restic --no-cache cat snapshot "$2"; fi ;;
    borg) run_borg list --short | grep -xF -e "$2" ;;
    tree) [ -d "$repository/$2" ] ;;
    tar) stat -c '%s %Y' "$repository${2:+/$2}" ;;
  esac
}
