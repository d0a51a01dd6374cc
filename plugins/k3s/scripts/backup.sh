# Describes the backup of k3s in the folder $1. Each line is one fact, with tabs between its parts.
folder=${1%/}
export LC_ALL=C

fact() {
  (IFS=$(printf '\t'); printf '%s\n' "$*")
}

size() {
  stat -L -c %s "$1"
}

# Prints a file, unpacked. GNU's gzip also reads a zip archive with one file.
content() {
  case $1 in
    *.gz) gzip -dc < "$1" ;;
    *.zip)
      if command -v unzip > /dev/null; then unzip -p "$1"
      elif gzip -t < "$1"; then gzip -dc < "$1"
      else busybox unzip -p "$1"
      fi ;;
    *) cat "$1" ;;
  esac 2> /dev/null
}

hex() {
  od -An -v -tx1 | tr -d ' \n'
}

checksum() {
  sha256sum | cut -c1-64
}

# Prints the parts of a datastore that match $2. The grep of busybox sees nothing behind a zero byte, and may lack -a.
matches() {
  text=-a
  echo x | grep -aq x 2> /dev/null || text=
  { content "$1"; cat "$1-wal" 2> /dev/null; } | tr '\0' '\n' | grep ${text:+"$text"} -oE "$2" | sort -u
}

kind_of() {
  case $(content "$1" | head -c 20 | hex) in
    53514c69746520666f726d61742033*) echo sqlite ;;
    ????????????????????????????????edda0ced) echo etcd ;;
    *) ! content "$1" | head -c 400 | grep -qE 'PostgreSQL database dump|MySQL dump|MariaDB dump' || echo external ;;
  esac
}

# Checks a private copy of an SQLite database, since opening one writes to it.
is_whole_sqlite() {
  check='pragma integrity_check'
  if command -v sqlite3 > /dev/null; then
    [ "$(sqlite3 "$1" "$check" 2>&1)" = ok ]
  elif command -v python3 > /dev/null; then
    program='import sqlite3, sys; print(sqlite3.connect(sys.argv[1]).execute(sys.argv[2]).fetchone()[0])'
    [ "$(python3 -c "$program" "$1" "$check" 2>&1)" = ok ]
  else
    fact shallow
    page_size=$((0x$(head -c 18 "$1" | tail -c 2 | hex)))
    [ $page_size != 1 ] || page_size=65536
    [ $((page_size * 0x$(head -c 32 "$1" | tail -c 4 | hex))) -le "$(size "$1")" ]
  fi
}

is_whole() {
  # The pipes here and in `describe` would hide a read error, and the wrong checksum of a packed file.
  content "$2" > /dev/null || return 1
  [ ! -e "$2-wal" ] || cat "$2-wal" > /dev/null || return 1
  case $1 in
    sqlite)
      scratch=$(mktemp -d) || exit
      trap 'rm -rf "$scratch"' EXIT
      content "$2" > "$scratch/db" || { echo "$2 can't be checked: make room for a copy in ${scratch%/*}" >&2; exit 1; }
      [ ! -e "$2-wal" ] || cp "$2-wal" "$scratch/db-wal" || exit
      is_whole_sqlite "$scratch/db"
      result=$?
      rm -rf "$scratch"
      return $result ;;
    # A snapshot ends with its SHA-256.
    etcd) [ "$(content "$2" | head -c -32 | checksum)" = "$(content "$2" | tail -c 32 | hex)" ] ;;
    external) content "$2" | tail -c 400 | grep -qE 'dump complete|Dump completed' ;;
  esac
}

describe() {
  file=$1
  # k3s ends the name of a snapshot with its time.
  seconds=$(printf %s "$file" | sed -nE 's/.*-([0-9]{10})(\.zip|\.gz)?$/\1/p')
  kind=$(kind_of "$file")
  if [ -z "$kind" ]; then
    case $seconds:$file in
      ?*:/* | *.db | *.db.gz | *.db.zip | *.sql | *.sql.gz) fact unreadable "$file" ;;
    esac
    return
  fi
  [ -n "$seconds" ] || seconds=$(stat -L -c %Y "$file")
  fact data "$kind" "$file" "$(size "$file")" "$seconds" "$(date -u -d "@$seconds" '+%Y-%m-%d %H:%M')"
  fact content "$(content "$file" | wc -c)" "$(content "$file" | checksum)"
  [ ! -s "$file-wal" ] || fact wal "$(size "$file-wal")" "$(content "$file-wal" | checksum)"
  ! is_whole "$kind" "$file" || fact whole

  # The cluster's certificates are stored under a name with the token's digest.
  keys=$(matches "$file" '/bootstrap/[0-9a-f]{12}')
  case $keys in
    *"/bootstrap/$digest"*) fact fits yes ;;
    ?*) fact fits no ;;
  esac
  # Any byte may follow a version, also a digit.
  version='v1\.[0-9]+\.[0-9]+\+k3s[0-9]' node='/registry/minions/[a-z0-9.-]+'
  member='"id":[0-9]+,"peerURLs":\["https?://[^"]+'
  matches "$file" "$version|$node|$member" | while read -r found; do
    case $found in
      v*) fact version "$found" ;;
      /*) fact node "${found##*/}" ;;
      *) found=${found#*://}; [ "$kind" != etcd ] || fact member "${found%:*}" ;;
    esac
  done
}

# Prints a setting of config.yaml, whose keys may be quoted.
setting() {
  sed -n "s/^[\"']*$1[\"']*: *[\"']*\([^\"' ]*\).*/\1/p" "$folder/config.yaml"
}

token=
for file in "$folder/token" "$folder/node-token"; do
  [ -s "$file" ] || continue
  token=$(tr -d ' \n\r\t' < "$file")
  fact token "$file" "$(size "$file")"
  break
done
# The long form of a token is K10CLUSTER::USER:PASSWORD.
case $token in
  K10*::*:*) cluster=${token#K10}; fact cluster "${cluster%%::*}"; token=${token#*::*:} ;;
esac
digest=$(printf %s "$token" | checksum | cut -c1-12)

for file in "$folder/config.yaml" "$folder/registries.yaml"; do
  [ ! -e "$file" ] || fact settings "$file" "$(size "$file")"
done
if [ -e "$folder/config.yaml" ]; then
  # The rest of this address has a password.
  fact endpoint "$(setting datastore-endpoint | sed -n 's/^\([a-z]*\):.*/\1/p')"
  fact server "$(setting server)"
  fact data-dir "$(setting data-dir)"
fi

for file in "$folder"/* "$folder"/db/* "$folder"/snapshots/* "$folder"/db/snapshots/*; do
  # A state.db.migrated is left from the time before etcd.
  case $file in *-wal | *-shm | *.migrated | *.yaml | *token) continue ;; esac
  [ ! -f "$file" ] || describe "$file"
done
