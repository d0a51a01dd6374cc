# Restores one item into a scratch folder, and loads a dump into a throw-away server. No live server is asked.
# shellcheck disable=SC2034,SC2154 # The libraries share their variables.

# Prints what has arrived, as `FILES BYTES`: SCRATCH SNAPSHOT PATH
try_files() {
  trial=${1%/}/trial-$backup fetched=${1%/}/trial-$backup${3%/}
  trap end_trial EXIT
  trap 'exit 143' HUP INT TERM
  (umask 022 && mkdir -p "$1")
  fetch_path "$2" "$3" "$trial" --verify
  exists "$fetched" || fail "$3 is not in the backup"
  look_amounts "$fetched" -- "$fetched"
}

end_trial() {
  [ -z "${image:-}" ] || remove_trial_container "runbook-trial-$backup"
  remove_trial_process "$trial.server"
  rm -rf "$trial" "$trial.cache"
}

# After `try_files`, prints the rows of each table, or `skipped REASON` if no server can be had: ADDRESS
try_database() {
  use_database "$1"
  if [ "$engine" = sqlite ]; then
    look_sqlite_is_whole "$fetched/dump"
    look_sqlite_tables "$fetched/dump"
  elif start_trial_server > /dev/null 2> "$scratch.start"; then
    "try_$engine"
  else
    echo "skipped $(grep . "$scratch.start" | tail -n 1 | cut -c 1-300)"
  fi
}

start_trial_server() {
  libraries=$(tr -cd 'A-Za-z0-9_,.-' 2> /dev/null < "$fetched/libraries")
  [ ! -e "$fetched/timescaledb" ] || libraries=${libraries:-timescaledb}
  set -- ${libraries:+-c "shared_preload_libraries=$libraries"}
  if [ "$container" = "$no_container" ]; then
    start_trial_process "$engine" "$trial.server" "$@" || return
  else
    # Older backups don't name the image.
    image=$(cat "$fetched/image" 2> /dev/null || containers inspect -f '{{.Config.Image}}' "$container") &&
      start_trial_container "runbook-trial-$backup" "$image" ${1:+postgres} "$@" || return
  fi
  [ "$engine" = redis ] || { [ "$container" = "$no_container" ] || "${engine}_wait"; return; }
  flavor=$(server_exec "$container" sh -c 'command -v valkey-check-rdb || command -v redis-check-rdb') ||
    { echo "redis-check-rdb isn't installed" >&2; return 1; }
  flavor=${flavor%-check-rdb}
}

try_postgres() {
  # The folders of tablespaces may be those of the live server.
  is_trial=yes
  sed -i -E '/^[A-Z]+( [A-Z]+)* TABLESPACE /d' "$fetched/roles.sql"
  rm -f "$fetched/options"
  add_postgres_users "$container" "$fetched"
  load_postgres "$container" "$fetched" "$database" > /dev/null
  look_postgres_tables "$container" "$database"
}

try_mysql() {
  add_mysql_users "$container" "$fetched"
  load_mysql "$container" "$fetched" "$database"
  look_mysql_tables "$container" "$database"
}

try_redis() {
  file=$fetched/dump
  [ "$container" = "$no_container" ] || { file=/tmp/trial.rdb; server_exec -i "$container" tee "$file" < "$fetched/dump" > /dev/null; }
  keys=$(redis_check_file "$file")
  echo "${keys% *} keys"
}
