# Replaces a live database with its dump, and keeps what it had. The core's engines dump and load.
#
# Each engine has `count_ENGINE`, which prints its tables or keys, or `none`; `replace_ENGINE FOLDER`, which sets `$old`
# to the place of the earlier data; and `undo_ENGINE`, which sets `$aside` to that of the restored ones.
# shellcheck disable=SC2034,SC2154 # The libraries share their variables.

# Keeps a dump of the database if it has data, and sets `$old`. An earlier attempt's dump stays.
keep_dump() {
  old=$own/before/$key-$time
  [ ! -e "$old" ] || return 0
  count=$("count_$engine")
  case $count in none | 0) old=''; return ;; esac
  rm -rf "$old.part"
  "dump_$engine" "$container" "$old.part" "$database"
  sync -f "$old.part"
  mv "$old.part" "$old"
}

# Users that are here stay as they are. Only an administrator can add the others: FOLDER
add_users() {
  "add_${engine}_users" "$container" "$1" 2> "$scratch.users" || echo "warning: $(tail -n 1 "$scratch.users")"
}

count_postgres() {
  found=$(ask_postgres template1 "select 1 from pg_database where datname = '$database'") || return 1
  if [ -n "$found" ]; then postgres_count_tables "$database"; else echo none; fi
}

# Gives the database another name, and its own to a second one: NEW_NAME SECOND
swap_postgres() {
  ask_postgres template1 "alter database \"$database\" allow_connections false;
    select pg_terminate_backend(pid) from pg_stat_activity where datname in ('$database', '$2');
    begin; alter database \"$database\" rename to \"$1\"; alter database \"$2\" rename to \"$database\";
    alter database \"$1\" allow_connections true; commit" > /dev/null ||
    { ask_postgres template1 "alter database \"$database\" allow_connections true"; exit 1; }
}

# Under another name, TimescaleDB's own jobs would stand still. The call that ends a restore starts them.
start_postgres_jobs() {
  ask_postgres "$database" 'select public.timescaledb_post_restore()' > /dev/null 2>&1 || :
}

# A database without tables, as a new server has one, is only kept as a dump.
replace_postgres() {
  add_users "$1"
  load_postgres "$container" "$1" "$database.new"
  count=$(count_postgres)
  [ "$count" != 0 ] || dump_postgres "$container" "$own/before/$key-$time" "$database"
  if [ "$count" = none ]; then
    ask_postgres template1 "alter database \"$database.new\" rename to \"$database\""
  else
    old=$database.before-$time
    swap_postgres "$old" "$database.new"
    if [ "$count" = 0 ] && ask_postgres template1 "drop database \"$old\""; then old=$own/before/$key-$time; fi
  fi
  start_postgres_jobs
}

undo_postgres() {
  case $old in "$own"/before/*) load_postgres "$container" "$old" "$database.new"; old=$database.new ;; esac
  if [ -n "$old" ]; then
    swap_postgres "$database.$time" "$old"
    start_postgres_jobs
  else
    ask_postgres template1 "alter database \"$database\" rename to \"$database.$time\""
  fi
  aside="the database $database.$time"
}

count_mysql() {
  echo "select if(count(*) = 0, 'none', (select count(*) from information_schema.tables where table_schema = '$database'))
    from information_schema.schemata where schema_name = '$database'" | mysql_sql
}

replace_mysql() {
  keep_dump
  note_half
  add_users "$1"
  load_mysql "$container" "$1" "$database"
}

undo_mysql() {
  set -- "$old"
  keep_dump
  aside=$old
  if [ -n "$1" ]; then load_mysql "$container" "$1" "$database"; else clear_mysql "$container" "$database"; fi
}

count_redis() { keys=$(look_redis_tables "$container") && echo "${keys% *}"; }

replace_redis() {
  keep_dump
  note_half
  load_redis "$container" "$1"
}

undo_redis() {
  set -- "$old"
  keep_dump
  aside=$old
  if [ -n "$1" ]; then load_redis "$container" "$1"; else redis_connect "$container"; redis_cli flushall > /dev/null; fi
}

count_sqlite() {
  folder=''
  if [ "$container" != "$no_container" ]; then
    folder=$(plain_volume_folder "$container") || { echo none; return; }
    [ -n "$folder" ] || { echo 1; return; }
  fi
  if [ -s "$folder/$database" ]; then echo 1; else echo none; fi
}

# Moves a database with its logs, which would be played over its successor: FROM TO
move_sqlite() {
  for ending in -wal -shm -journal ''; do ! exists "$1$ending" || mv "$1$ending" "$2$ending"; done
}

replace_sqlite() {
  find_sqlite_file
  check_unused "$file"
  old=$file.before-$time
  prepare_sqlite "$1/dump" "$file"
  cp -p "$1/dump" "$file.new"
  sync "$file.new"
  note_half
  exists "$old" || move_sqlite "$file" "$old"
  mv "$file.new" "$file"
  sync -f "$file"
  exists "$old" || old=''
  warn_of_open_files
}

undo_sqlite() {
  find_sqlite_file
  check_unused "$file"
  aside=$file.$time
  move_sqlite "$file" "$aside"
  [ -z "$old" ] || move_sqlite "$old" "$file"
}
