# Loads dumps into SQLite files, and into PostgreSQL, MariaDB and MySQL in containers.
# shellcheck disable=SC2154 # begin.sh sets $private and $notes, and the core's engines set $container.

# Prints a file without its compression.
# shellcheck disable=SC2094 # It's only read.
print_dump() { decompress_like "$1" < "$1"; }

decompress_like() {
  magic=$(first_bytes "$1")
  case $magic in
    1f8b*) gzip -dc ;;
    28b52ffd*) zstd -dc ;;
    fd377a585a*) xz -dc ;;
    425a68*) bzip2 -dc ;;
    *) cat ;;
  esac
}

# Prints `custom` or `postgres` for PostgreSQL's formats, `mysql`, `other` for SQLite and MongoDB, or `unknown`.
dump_kind() {
  print_dump "$1" 2> /dev/null | head -c 16384 | tr -d '\0' > "$private/top"
  if [ "$(head -c 5 "$private/top")" = PGDMP ] || [ "$(head -c 7 "$private/top")" = toc.dat ]; then echo custom
  elif head -c 300 "$private/top" | grep -aq '[0-7] *[05xL]ustar'; then echo unknown
  elif grep -aq '^-- PostgreSQL database\( cluster\)\{0,1\} dump' "$private/top"; then echo postgres
  elif grep -aqE '^(-- (MySQL|MariaDB) dump|/\*!40101 SET )' "$private/top"; then echo mysql
  elif grep -aqE '^PRAGMA foreign_keys=OFF;|concurrent_collections' "$private/top"; then echo other
  else echo unknown; fi
}

# find_dump FOLDER PATTERN: sets $dump to the newest file whose path from the folder matches.
find_dump() {
  dump=$(cd "$1" && find . -type f -path ".$2" -printf '%T@ %P\n' | sort -n | tail -n 1 | cut -d ' ' -f 2-)
  dump=${dump:+$1/$dump}
}

# Sets $kind to the kind of $dump, and fails unless that is complete.
check_dump() {
  # The pipes that load it lose the exit code of the decompressor.
  print_dump "$dump" > /dev/null || fail "the dump $dump is damaged"
  kind=$(dump_kind "$dump")
  case $kind in
    unknown | other) fail "$dump is no dump of PostgreSQL, MariaDB or MySQL" ;;
    custom) ;;
    *) print_dump "$dump" | outline_sql | grep -x ' whole' > /dev/null || fail "the dump $dump is cut short" ;;
  esac
}

# look_dump_files FOLDER DEPTH PATTERN: prints the real path of a folder on this host or in a volume. Then its files follow,
# each with its time and whether it matches.
look_dump_files() {
  case $1 in /*) path=$1 ;; *) find_path "${1%%/*}"; path=${path:-/nonexistent}${1#"${1%%/*}"} ;; esac
  printf '%s\n' "$path"
  cd "$path" 2> /dev/null || return 0
  find . -maxdepth "$2" -type f \( -path ".$3" -printf '%Ts yes /%P\n' -o -printf '%Ts no /%P\n' \) > "$private/files"
  sort -rn "$private/files" | sed -n 1,5000p
}

use_dump() { dump=$1; check_dump; }

# look_load_state PLACE: `awaited` if a restore has made it empty for dumps, `loaded` after that, or else `other`.
look_load_state() {
  read_note "load $1"
  load=$state
  read_note "${load#* }"
  case ${load%% *}:$state in awaited:done* | loaded:done*) echo "${load%% *}" ;; *) echo other ;; esac
}

look_is_loaded() { [ "$(look_load_state "$1")" = loaded ]; }

note_loaded() {
  read_note "load $1"
  write_note "load $1" "loaded ${state#* }"
}

# build_sqlite DUMP_ROOT DUMP ROOT FILE: replaces a database of a stage, which may have been copied while it was open.
build_sqlite() {
  need sqlite3 sqlite3
  check_inside "$1" "$2/x"
  check_inside "$3" "$4/x"
  tail -n 1 "$1$2" | grep -qx 'COMMIT;' || fail "the dump $2 is cut short"
  new=$(mktemp -p "$3${4%/*}/")
  # A dump is SQL from a backup, so it must not run programs or open other files.
  sqlite3 -safe -bail "$new" < "$1$2" > /dev/null || fail "the dump $2 can't be loaded"
  if [ -f "$3$4" ]; then copy_owner_and_mode "$3$4" "$new"; else chown --reference="$3${4%/*}/" "$new"; fi
  rm -f "$3$4-wal" "$3$4-shm" "$3$4-journal"
  mv -T "$new" "$3$4"
}

# check_sqlite ROOT FILE: prints `sqlite FILE` if it's an intact SQLite database, and fails if it's a damaged one.
check_sqlite() {
  check_inside "$1" "$2/x"
  [ "$(head -c 100 "$1$2" | tr -cd '\0' | wc -c)" != 100 ] || fail "the database $2 is damaged: it begins with zeros"
  look_is_sqlite "$1$2" || return 0
  need sqlite3 sqlite3
  sqlite_recover "$1$2" 2> /dev/null || :
  (cd "$1" && look_sqlite_is_whole ".$2")
  echo "sqlite $2"
}

wait_for_server() { if [ "$kind" = mysql ]; then mysql_wait; else postgres_wait; fi; }

# Somebody may have used the new server meanwhile, so what it has is dumped first.
keep_server() {
  case $1 in runbook-trial-*) return 0 ;; esac
  mkdir -p "$notes/before"
  before=$notes/before/$1-$(date +%Y%m%d-%H%M%S).sql
  case $kind in
    mysql) mysql_dump --all-databases --no-tablespaces --loose-set-gtid-purged=OFF ;;
    *) postgres_run template1 pg_dumpall ;;
  esac < /dev/null > "$before"
}

new_postgres_database() {
  postgres_run template1 dropdb --if-exists --maintenance-db=template1 -- "$1" < /dev/null
  postgres_run template1 createdb --maintenance-db=template1 -T template0 -- "$1" < /dev/null
}

# `docker exec -t` puts a carriage return before each line break, also inside of values.
print_plain_dump() {
  if head -n 1 "$private/top" | grep -q "$(printf '\r')"; then print_dump "$dump" | sed 's/\r$//'; else print_dump "$dump"; fi
}

print_sql() {
  case $kind:$dump in
    custom:*/toc.dat)
      # shellcheck disable=SC2016 # The container expands it.
      tar -C "${dump%/*}" -cf - . | server_exec -i "$container" sh -ec 'copy=$(mktemp -d)
        trap "rm -rf $copy" EXIT; tar -C "$copy" -xf -; pg_restore -f - "$copy"' ;;
    custom:*) print_dump "$dump" | postgres_run template1 pg_restore -f - ;;
    *) print_plain_dump ;;
  esac
}

# The dump of one database doesn't have the roles that own its tables. Each one that is missed is made.
load_postgres_database() {
  filter='cat' has_timescale=false
  if print_sql 2> /dev/null | head -c 100000 | grep -aq '^CREATE EXTENSION .* timescaledb '; then has_timescale=true; fi
  for _ in $(seq 50); do
    new_postgres_database "$1"
    ! $has_timescale || name=$1 folder=$private postgres_begin_timescale > /dev/null
    if { print_sql || printf '\\.\nselect the_dump_is_cut;\n'; } | "$filter" | postgres_sql "$1" > /dev/null 2> "$private/said"; then
      ! $has_timescale || ask_postgres "$1" 'select public.timescaledb_post_restore()' > /dev/null
      return
    fi
    role=$(sed -n 's/.*ERROR:  role "\([^"]*\)" does not exist.*/\1/p' "$private/said" | head -n 1)
    [ -n "$role" ] || [ "$filter" = cat ] || break
    # An index may need the search path, as Immich's does.
    [ -n "$role" ] || { filter=postgres_keep_search_path; continue; }
    ask_postgres template1 "create role \"$role\" login"
    ask_postgres template1 "comment on role \"$role\" is 'made by runbook'"
  done
  fail "the dump $dump can't be loaded: $(grep -a -i error "$private/said" | head -n 3)"
}

# Such a dump also makes the administrator and its database, which are there already.
load_postgres_cluster() {
  print_dump "$dump" | sed -n 's/^CREATE DATABASE "\{0,1\}\([^" ]*\)"\{0,1\} WITH.*/\1/p' > "$private/databases"
  while read -r name <&3; do
    case $name in template1 | postgres) ;; *) postgres_run template1 dropdb --if-exists --maintenance-db=template1 -- "$name" < /dev/null ;; esac
  done 3< "$private/databases"
  ! grep -q 'cluster dump' "$private/top" || new_postgres_database postgres
  print_plain_dump | postgres_keep_search_path | postgres_run postgres psql -Xq > /dev/null 2> "$private/said" ||
    echo 'ERROR: psql failed' >> "$private/said"
  grep -aE 'ERROR|FATAL|error:' "$private/said" | grep -avE '(role|database) "[^"]*" (already exists|does not exist)' |
    grep -av -e 'current user cannot be dropped' -e 'required by the database system' | head -n 3 > "$private/errors"
  [ ! -s "$private/errors" ] || fail "the dump $dump can't be loaded: $(cat "$private/errors")"
}

# Leaves out the lines that other servers, or other users than root, can't run. Users come in force at the end.
print_mysql_dump() {
  print_plain_dump | sed -E -e '1{/enable the sandbox mode/d;}' -e '/^SET @@(GLOBAL.GTID_PURGED.*;|SESSION.SQL_LOG_BIN)/d' \
    -e "/^USE .mysql.;/w $private/has-users"
  [ -s "$private/has-users" ] || return 0
  echo 'flush privileges;'
  # MariaDB's image keeps this password in the new data folder.
  server_exec "$container" sed -n "s/^password=\(.*\)/alter user if exists healthcheck@localhost identified by '\1', \
    healthcheck@'127.0.0.1' identified by '\1', healthcheck@'::1' identified by '\1';/p" /var/lib/mysql/.my-healthcheck.cnf 2> /dev/null || :
}

# load_dump DATABASE: loads $dump into $container. A dump that names its own databases goes there.
load_dump() {
  progress "loading ${dump##*/}"
  if [ "$kind" = mysql ]; then
    grep -aqE '^(USE|CREATE DATABASE) ' "$private/top" || mysql_sql -e "create database if not exists \`$1\`" < /dev/null
    if grep -aqE '^(USE|CREATE DATABASE) ' "$private/top"; then set --; else set -- "--database=$1"; fi
    print_mysql_dump | mysql_sql "$@" > /dev/null || fail "the dump $dump can't be loaded"
  elif [ "$kind" = postgres ] && grep -aqE '^(-- PostgreSQL database cluster dump|CREATE DATABASE )' "$private/top"; then
    load_postgres_cluster
  else
    load_postgres_database "$1"
  fi
}

# Prints the number of tables in all databases of $container, and fails if there are none.
count_tables() {
  own="'pg_catalog', 'information_schema', 'mysql', 'sys', 'performance_schema'"
  query="select count(*) from information_schema.tables where table_schema not in ($own)"
  if [ "$kind" = mysql ]; then
    mysql_sql -e "$query" < /dev/null
  else
    ask_postgres template1 'select datname from pg_database where datallowconn' > "$private/databases"
    while IFS= read -r name; do ask_postgres "$name" "$query"; done < "$private/databases"
  fi > "$private/counts"
  tables=$(awk '{ sum += $1 } END { print sum + 0 }' "$private/counts")
  [ "$tables" != 0 ] || fail "the dump $dump has no tables"
  echo "tables $tables"
}

# try_dump IMAGE FOLDER PATTERN: loads a dump, if there is one, into a container without a network.
try_dump() {
  find_dump "$2" "$3"
  [ -n "$dump" ] || return 0
  check_dump
  container=runbook-trial-$(printf '%s' "$2" | cksum | cut -d ' ' -f 1)
  echo "$container" > "$private/container"
  start_trial_container "$container" "$1"
  wait_for_server
  load_dump trial > /dev/null
  count_tables
  printf 'tried %s\n' "$3"
  docker rm --force --volumes "$container" > /dev/null
  : > "$private/container"
}
