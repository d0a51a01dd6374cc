# shellcheck shell=sh
# Functions for the forms. A form runs as the login user, with these variables:
#
#   NAME, BASE, FILE     its stack's name, the folder of all stacks, and the name of a Compose file
#   REGISTRY, APP        the lab's registry, and the settings of a container that only waits, for a YAML map
#   COMPOSE, SEPARATOR   the command of Compose, and the character between the parts of its containers' names
#
# It tells the test what must hold in lines on descriptor 3, with tabs between their words.

note() (
  IFS=$(printf '\t')
  printf '%s\n' "$*" >&3
)

# fact OUTPUT COMMAND...: notes that a command prints this line, now and after a recovery.
fact() { note fact "$@"; }

# same COMMAND...: notes that a command must go on printing what it prints now.
same() {
  output=$("$@")
  fact "${output:?}" "$@"
}

unique() { cat /proc/sys/kernel/random/uuid; }

# inside CONTAINER COMMAND...: runs a command in a container, whose name is written as the current Compose does.
inside() (
  container=$(echo "$1" | tr - "$SEPARATOR")
  shift
  exec docker exec "$container" "$@"
)

# variable CONTAINER NAME: prints a variable of a container.
variable() { inside "$1" env | sed -n "s/^$2=//p"; }

# write_marker CONTAINER FOLDER: writes a file whose name and content are a new `$marker`.
write_marker() {
  marker=$(unique)
  inside "$1" sh -c "echo $marker > '$2/$marker'"
}

# mark CONTAINER FOLDER...: puts a marker that must come back into each folder.
mark() {
  marked=$1
  shift
  for place; do
    write_marker "$marked" "$place"
    fact "$marker" inside "$marked" cat "$place/$marker"
  done
}

# sql CONTAINER DATABASE STATEMENT: asks PostgreSQL.
sql() { inside "$1" psql -U app -d "$2" -v ON_ERROR_STOP=1 -qAtc "$3"; }

# mark_postgres CONTAINER DATABASE: waits for the server, and puts a marker into a table.
mark_postgres() {
  await inside "$1" pg_isready -h 127.0.0.1
  marker=$(unique)
  sql "$1" "$2" "create table markers (marker text); insert into markers values ('$marker')"
  fact "$marker" sql "$1" "$2" 'select marker from markers'
}

# mark_redis CONTAINER OPTION...: waits for the server, and puts a marker into a key.
mark_redis() {
  server=$1 marker=$(unique)
  shift
  await inside "$server" redis-cli "$@" ping
  inside "$server" redis-cli "$@" set marker "$marker"
  fact "$marker" inside "$server" redis-cli "$@" get marker
}

# sqlite_inside CONTAINER FILE STATEMENT: asks a copy of the database that a container sees.
sqlite_inside() (
  copy=$(mktemp -d)
  trap 'rm -r "$copy"' EXIT
  inside "$1" cat "$2" > "$copy/db"
  inside "$1" cat "$2-wal" > "$copy/db-wal" 2> /dev/null || rm "$copy/db-wal"
  sqlite3 "$copy/db" "$3"
)

# mark_sqlite CONTAINER FILE HOST_FILE: makes a database whose marker is only in its write-ahead log.
mark_sqlite() {
  marker=$(unique)
  sqlite3 "$3" '.dbconfig no_ckpt_on_close on' 'pragma journal_mode = wal' 'create table markers (marker)' \
    "insert into markers values ('$marker')"
  test -s "$3-wal"
  fact "$marker" sqlite_inside "$1" "$2" 'select marker from markers'
}

# once FOLDER SERVICE COMMAND...: runs a command in a new container of a stack that doesn't run.
once() (
  cd "$1" || exit
  shift
  docker --log-level error compose --progress quiet run --rm -T "$@"
)

# Repeats a command until it succeeds, for at most five minutes.
await() {
  for _ in $(seq 1000); do
    ! "$@" > /dev/null 2>&1 || return 0
    sleep 0.3
  done
  "$@"
}

folder() { sudo install -d -o "$USER" "$@"; }

# stack [NAME]: enters the new folder of a stack, and writes its Compose file from the standard input.
stack() {
  folder "$BASE/${1:-$NAME}"
  cd "$BASE/${1:-$NAME}" || exit
  cat > "$FILE"
}

# up OPTION...: starts the stack of the current folder.
up() { $COMPOSE "$@" up -d; }

# postgres_settings DATABASE: prints the settings of a PostgreSQL server, for a YAML map.
postgres_settings() {
  echo "image: $REGISTRY/postgres:18,"
  echo "      environment: { POSTGRES_USER: app, POSTGRES_DB: $1, POSTGRES_PASSWORD: hush-postgres }"
}
