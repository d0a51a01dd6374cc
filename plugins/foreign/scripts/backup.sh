# Reads the backup at $BACKUP_REPOSITORY, with $BACKUP_PASSWORD and $BACKUP_KEY. Nothing here writes to it or locks it.
# shellcheck disable=SC2154 # begin.sh sets $private, $summary_awk and $securetar_py.
repository=${BACKUP_REPOSITORY:-}

# Runs a command of a pipeline, and notes if it fails.
noted() { "$@" || : > "$private/failed"; }
all_went_well() { [ ! -e "$private/failed" ]; }

key_file() {
  (umask 077 && printf '%s\n' "$BACKUP_KEY" | tr -d '\r' > "$private/key")
  echo "$private/key"
}

run_restic() {
  need restic restic
  RESTIC_REPOSITORY=$repository RESTIC_PASSWORD=${BACKUP_PASSWORD:-} restic --no-lock "$@"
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
  set -- borg --bypass-lock --umask 022 "$@"
  # shellcheck disable=SC2016 # The inner shell expands them.
  if [ -d "$repository" ] && unshare -m mount --bind -o ro "$repository" "$repository" 2> /dev/null; then
    set -- unshare -m sh -c 'mount --bind -o ro "$0" "$0" && exec "$@"' "$repository" "$@"
  fi
  exec "$@"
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

# Prints the tool, and then its list of snapshots.
look_catalog() {
  tool=$(find_tool)
  echo "$tool"
  case $tool in
    restic) run_restic --no-cache snapshots --json ;;
    borg) run_borg list --json --format '{hostname}' ;;
    tar) list_archives ;;
  esac
}

list_archives() {
  tar --version | grep -q 'GNU tar' || { echo "missing package: tar" >&2; exit 127; }
  if [ -d "$repository" ]; then set -- -maxdepth 2 \( -iname '*.tar*' -o -iname '*.t[gbx]z*' -o -iname '*.tzst*' \); fi
  find -H "$repository" "$@" -type f -printf '%s %T@ %P\n' > "$private/archives"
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

# look_use TOOL SNAPSHOT MEMBER IS_PROTECTED: chooses the snapshot for the following calls. The last two are for the
# archives inside a backup of Home Assistant.
look_use() {
  tool=$1 snapshot=$2 member=$3 is_protected=$4 archive=$repository${2:+/$2}
  [ "$tool" != tar ] || open_archive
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

# Prints a summary of the snapshot's files.
look_tree() {
  case $tool in
    restic) noted run_restic --no-cache ls --long "$snapshot" ;;
    borg) noted run_borg list --format '{mode} {size} {isomtime} {path}{NL}' "::$snapshot" ;;
    tar) run_tar --list --full-time --incremental --verbose ;;
  esac | awk -v tool="$tool" "$summary_awk"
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
  selection "$@" > "$private/selection"
  set --
  while IFS= read -r line; do set -- "$@" "$line"; done < "$private/selection"
  case $tool in
    restic)
      if restic restore --help | grep -e --sparse > /dev/null; then set -- "$@" --sparse; fi
      run_restic --cache-dir "${restic_cache:-$private/cache}" restore "$snapshot" --target "$folder" --quiet "$@" ;;
    borg) (cd "$folder" && run_borg extract --numeric-ids "::$snapshot" "$@") ;;
    tar) unpack_archive "$@" ;;
  esac
}

# Has the tool decrypt and check all data of the snapshot, without keeping a copy.
read_snapshot() {
  case $tool in
    restic) run_restic --no-cache dump "$snapshot" / ;;
    borg) run_borg extract --dry-run "::$snapshot" ;;
    tar) run_tar --list --no-seek; all_went_well || fail "the archive can't be read" ;;
  esac > /dev/null
}

# tar doesn't notice an archive that ends between two members.
unpack_archive() {
  run_tar --extract --directory "$folder" --same-owner --same-permissions --xattrs --xattrs-include='*' --acls \
    --no-wildcards --no-unquote -- "$@" | tail -n 1 > "$private/last"
  all_went_well || fail "the archive can't be unpacked"
  grep -q 'Block of NULs' "$private/last" || fail "the archive is cut short"
}

# Fails if a symbolic link of the backup is on the way from the folder $1 to its path $2.
check_inside() {
  [ "$1" = / ] || [ "$2" = / ] || [ "$(realpath -m -- "$1${2%/*}")" = "$(realpath -- "$1")${2%/*}" ] ||
    fail "$2 is behind a symbolic link in the backup"
}

# look_texts PATH...: prints small files of the snapshot, each as a line with its path and its own lines, indented.
look_texts() {
  rm -rf "$private/texts"
  mkdir "$private/texts"
  unpack "$private/texts" "$@"
  for path; do
    check_inside "$private/texts" "$path"
    [ -L "$private/texts$path" ] || print_text "$private/texts$path" "$path"
  done
}

# The text isn't encoded, so that runbook can hide the backup's own password in it. Without its NULs, UTF-16 is legible.
print_text() {
  [ -f "$1" ] || return 0
  printf 'file %s\n' "$2"
  head -c 262144 "$1" | tr -d '\0' | awk '{ print " " $0 }'
}

# look_host_texts FOLDER...: prints the Compose files and variables in folders of this host, in the same way.
look_host_texts() {
  for folder; do [ -d "$folder" ] || fail "there is no folder $folder on this host"; done
  find -H "$@" -maxdepth 3 \( -name '*compose*.y*ml' -o -name .env \) | while IFS= read -r file; do
    print_text "$file" "$file"
  done
}

print_file() {
  case $tool in
    restic) run_restic --no-cache dump "$snapshot" "$1" ;;
    borg) run_borg extract --stdout "::$snapshot" "pp:${1#/}" ;;
    tar) run_tar --extract --to-stdout --no-wildcards --no-unquote -- "$1" ".$1" "${1#/}" ;;
  esac
}

# look_dump_kind PATH: prints what the beginning of a file says about the database that it's from.
look_dump_kind() {
  print_file "$1" 2> /dev/null | head -c 1000000 > "$private/dump"
  rm -f "$private/failed" # The reader was cut off.
  echo "$(dump_kind "$private/dump") $1"
}

look_docker() {
  if command -v docker && { docker compose version || command -v docker-compose; }; then echo yes >&3; fi 3>&1 > /dev/null 2>&1
}

# Prints the same as long as a snapshot is there.
look_is_there() {
  case $1 in
    restic) if [ -d "$repository" ]; then ls "$repository/snapshots/$2"; else run_restic --no-cache cat snapshot "$2"; fi ;;
    borg) run_borg list --short | grep -xF -e "$2" ;;
    tar) stat -c '%s %Y' "$repository${2:+/$2}" ;;
  esac
}
