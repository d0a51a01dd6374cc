# Looks into the files of a snapshot: texts, Compose projects and dumps.
# shellcheck disable=SC2154 # begin.sh sets $private.

# look_at_copies PATH...: unpacks small files into `$copies`, which is deep enough for paths that begin with `..`.
look_at_copies() {
  copies=$private/copies/_/_/_/_
  rm -rf "$private/copies"
  mkdir -p "$copies"
  [ $# = 0 ] || unpack "$copies" "$@" > /dev/null
  find "$copies" -type l -delete
}

# look_texts PATH...: prints small files of the snapshot, each as a line with its path and its own lines, indented.
look_texts() {
  look_at_copies "$@"
  for path; do print_text "$copies$path" "$path"; done
}

# The text isn't encoded, so that runbook can hide the backup's own password in it. Without its NULs, UTF-16 is legible.
print_text() {
  [ -f "$1" ] || return 0
  printf 'file %s\n' "$2"
  head -c 1048576 "$1" | tr -d '\0' | awk '{ print " " $0 }'
}

# look_host_texts FOLDER...: prints the Compose files and variables in folders of this host, in the same way.
look_host_texts() {
  for folder; do [ -d "$folder" ] || fail "there is no folder $folder on this host"; done
  find -H "$@" -maxdepth 3 \( -name '*.y*ml' -o -name '*.env' \) -size -256k | while IFS= read -r file; do
    print_text "$file" "$file"
  done
}

# look_host_data PATH...: prints those that have files on this host.
look_host_data() { for path; do look_has_files "$path"; done; }

# compose_config FOLDER OPTION...: has Compose 2 or later resolve a project, without our secrets in its environment.
compose_config() (
  cd "$1" || exit
  shift
  if docker compose version > /dev/null; then set -- docker compose "$@"; else set -- docker-compose "$@"; fi
  timeout 60 env -i "PATH=$PATH" "PWD=$PWD" HOME=/runbook-home "DOCKER_CONFIG=$HOME/.docker" "$@" config --format json
) 2> /dev/null

# look_resolved NAME FOLDER OPTION...: prints that as a text, if Compose is here and can read the project.
look_resolved() {
  name=$1 folder=${copies:-}$2
  shift 2
  compose_config "$folder" "$@" > "$private/resolved" || return 0
  print_text "$private/resolved" "$name" | sed "s|$private/copies|/runbook-copies|g"
}

# look_mount_sums PATH...: prints for each Compose file a checksum of what it mounts and includes.
look_mount_sums() {
  look_at_copies "$@"
  for path; do sed 's/#.*//' "$copies$path" | grep -aoE '[^][ ,"]+:/[^/][^][ ,"]*|source:.*|include:|env_file:' | sort | cksum; done
}

# Prints the project, or else the name, of each running container that mounts something. `?` means unknown.
look_running_stacks() {
  ! command -v docker > /dev/null ||
    docker ps --format '{{if .Mounts}}{{or (.Label "com.docker.compose.project") .Names}}{{end}}' || echo '?'
}

# find_unpullable IMAGE...: prints those that no registry has.
find_unpullable() {
  command -v docker > /dev/null || { echo "warning: without Docker here, nothing shows that the images can be pulled"; return; }
  for image; do
    ! timeout 60 docker manifest inspect -- "$image" > /dev/null || continue
    # Only the daemon knows mirrors and plain registries. A pull would move a tag that this host uses.
    if docker image inspect -- "$image" > /dev/null 2>&1; then
      daemon_finds "$image"
    else
      docker pull --quiet -- "$image" > /dev/null
    fi || echo "image $image"
  done
}

# daemon_finds IMAGE: has the daemon ask the registry. It would give up if the request's stream ended.
daemon_finds() (
  mkfifo "$private/request" && exec 3<> "$private/request" && rm "$private/request" || exit
  printf 'GET /distribution/%s/json HTTP/1.0\r\n\r\n' "$1" >&3
  timeout 60 docker system dial-stdio <&3 | grep -q '^HTTP/1.. 200 '
)

print_copy() { if [ -f "$copies$1" ]; then cat "$copies$1"; else print_file "$1"; fi 2> /dev/null; }

# look_dump PATH: prints as a text what kind of dump a file is, whether it's whole, and its databases, owners and tables.
look_dump() {
  { (print_copy "$1") || : > "$private/failed"; } | head -c 1000000 > "$private/dump"
  kind=$(dump_kind "$private/dump")
  [ "$kind" != unknown ] || all_went_well || [ "$(wc -c < "$private/dump")" = 1000000 ] || kind=unread
  printf 'file %s\n kind %s\n' "$1" "$kind"
  case $kind in
    custom)
      # The database's name follows a header, which is shorter since version 1.15 of the format.
      [ "$(print_dump "$private/dump" | od -An -tu1 -j 6 -N 1)" -lt 15 ] && start=57 || start=53
      print_dump "$private/dump" | tail -c "+$start" | head -c 64 | tr '\0' '\n' | sed -n '1s/^./ of &/p'
      [ "${1##*/}" != toc.dat ] || { printf ' whole\n rows\n'; return; }
      [ "$(print_copy "$1" | decompress_like "$private/dump" | tail -c 5 | tr -d '\0' | wc -c)" != 0 ] || printf ' whole\n rows\n' ;;
    postgres | mysql) print_copy "$1" | decompress_like "$private/dump" | outline_sql ;;
  esac 2> /dev/null
  rm -f "$private/failed" # The reader was cut off.
}

outline_sql() {
  cut -b 1-300 | awk '
    function tell(fact) { gsub(/["`;]/, "", fact); if (!(fact in told) && facts++ < 500) print " " fact; told[fact] }
    { sub(/\r$/, "") }
    /^-- (PostgreSQL database|MySQL dump|MariaDB dump)/ && last == "" { last = /cluster/ ? "cluster dump complete" : "ump complete" }
    last != "" && /^-- / && index($0, last) { ended = NR }
    NF { is_closed = /;$/ }
    /^-- Host: .*Database: [^ ]/ { tell("of " $NF) }
    /^(USE `|\\connect )/ { name = $NF; gsub(/.*dbname=|\047/, "", name); tell("names " name) }
    /^ALTER TABLE .* OWNER TO / { tell("owner " $NF) }
    /^CREATE ROLE / { tell("roles") }
    /^(COPY|INSERT|REPLACE) / { tell("rows") }
    END { if (last == "" ? is_closed : ended && NR - ended < 20) print " whole" }'
}
