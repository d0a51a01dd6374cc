# Reaches a database server in the container `$container`, or on the host itself, and starts throw-away servers.
#
# RUNBOOK_DB_USER, RUNBOOK_DB_PORT and RUNBOOK_DB_SOCKET override what the engines find out by themselves.
# shellcheck disable=SC2030,SC2031,SC2034 # Helpers and engines are called where their variables are set.

# The name that stands for no container. A container's own has no space.
no_container='this host'

containers() { if command -v docker > /dev/null; then docker "$@"; else podman "$@"; fi; }

# Works like `docker exec`, with the options -i, -d, -e, -u and -w: OPTION... CONTAINER PROGRAM ARGUMENT...
server_exec() (
  export RUNBOOK_DB_HAS_PASSWORD="${MYSQL_PWD:+yes}"
  if [ "$container" != "$no_container" ]; then
    containers exec ${PGPASSWORD:+-ePGPASSWORD} ${MYSQL_PWD:+-eMYSQL_PWD -eRUNBOOK_DB_HAS_PASSWORD} \
      ${RUNBOOK_DB_USER:+-eRUNBOOK_DB_USER} ${RUNBOOK_DB_PORT:+-eRUNBOOK_DB_PORT} "$@"
    exit
  fi
  cd / || exit
  is_detached=false
  while [ "$1" != "$no_container" ]; do
    case $1 in -d) is_detached=true ;; -w) cd "$2" || exit ;; esac
    shift
  done
  shift
  # Only a login by the socket's owner needs the server's own user.
  export RUNBOOK_DB_IS_ON_HOST=yes RUNBOOK_DB_HAS_LOGIN="${PGHOST:-}${PGPASSWORD:+yes}"
  $is_detached || exec "$@"
  "$@" < /dev/null > /dev/null 2>&1 3>&- 4>&- &
)

# look_server_tables ENGINE USER CONTAINER PORT DATABASE: all but the first may be empty.
look_server_tables() {
  export RUNBOOK_DB_USER="$2" RUNBOOK_DB_PORT="$4"
  "look_$1_tables" "${3:-$no_container}" "$5"
}

# users_of PATH [around]: prints the running containers that have mounted a path, something in it, or a folder around it.
users_of() (
  command -v docker > /dev/null || command -v podman > /dev/null || exit 0
  if ! running=$(containers ps --quiet 2> /dev/null); then
    said=$(containers ps --quiet 2>&1) || :
    case $said in *[Dd]aemon*running*) ;; *) fail "Docker doesn't say which containers run: $said" ;; esac
  fi
  [ -n "$running" ] || exit 0
  # shellcheck disable=SC2016,SC2086 # A template, and a word for each container.
  containers inspect -f '{{range .Mounts}}{{.Source}}{{"\t"}}{{$.Name}}{{"\n"}}{{end}}' $running |
    PLACE=$1/ awk -F '\t' -v around="${2:-}" '$1 == "" || $2 ~ /runbook-hold/ { next }
      index($1 "/", ENVIRON["PLACE"]) == 1 || around && index(ENVIRON["PLACE"], $1 "/") == 1 { print $2 }' |
    sed 's|^/||' | sort -u | xargs
)

server_runs() {
  [ "$container" = "$no_container" ] || [ "$(containers inspect -f '{{.State.Running}}' "$container")" = true ]
}

# Chooses a throw-away server in a new container without a network: NAME IMAGE ARGUMENT...
start_trial_container() {
  container=$1
  shift
  forget_logins
  remove_trial_container "$container"
  containers run --detach --name "$container" --network none --env POSTGRES_USER=postgres --env POSTGRES_PASSWORD=trial \
    --env POSTGRES_DB=trial --env MYSQL_ROOT_PASSWORD=trial --env MYSQL_DATABASE=trial --env MYSQL_USER=trial \
    --env MYSQL_PASSWORD=trial -- "$@" > /dev/null
}

remove_trial_container() { containers rm --force --volumes "$1" > /dev/null 2>&1 || :; }

# Drops all that could lead a client to a live server.
forget_logins() {
  unset RUNBOOK_DB_USER RUNBOOK_DB_PORT RUNBOOK_DB_SOCKET
  for variable in $(env | sed -nE 's/^((PG|POSTGRES_|MYSQL_|MARIADB_|REDISCLI_)[A-Z_]*)=.*/\1/p'); do unset "$variable"; done
}

# Chooses a throw-away server of the host's own programs, which only has a socket: ENGINE FOLDER ARGUMENT...
start_trial_process() {
  container=$no_container
  forget_logins
  [ "$1" != redis ] || return 0
  export PGHOST="$2" RUNBOOK_DB_SOCKET="$2/socket"
  (
    engine=$1 folder=$2 user=$1
    shift 2
    id "$user" > /dev/null 2>&1 || user=nobody
    remove_trial_process "$folder" && mkdir -m 700 "$folder" && chown "$user" "$folder" && cd "$folder" || exit
    "start_trial_$engine" "$@" < /dev/null > log 2>&1 3>&- 4>&- || fail "$(tail -n 2 log)"
  )
}

start_trial_postgres() {
  for programs in /usr/lib/postgresql/*/bin /usr/pgsql-*/bin; do [ ! -x "$programs/initdb" ] || newest=$programs; done
  programs=$(PATH=$PATH:${newest:-} command -v initdb) || { echo "PostgreSQL's server isn't installed"; return 1; }
  runuser -u "$user" -- "$programs" --no-sync -A trust -U postgres -D data &&
    runuser -u "$user" -- "${programs%/*}/pg_ctl" -D data -w -t 300 -l server.log start \
      -o "-c listen_addresses= -c fsync=off -c external_pid_file='$PWD/pid' -k '$PWD' $*"
}

start_trial_mysql() {
  set -- --no-defaults "--user=$user" "--datadir=$PWD/data"
  if command -v mariadb-install-db && program=$(command -v mariadbd); then
    mariadb-install-db "$@" --auth-root-authentication-method=normal || return
  else
    program=$(command -v mysqld) || { echo "the server of MariaDB or MySQL isn't installed"; return 1; }
    "$program" "$@" --initialize-insecure || return
  fi
  "$program" "$@" --skip-networking --loose-mysqlx=off --event-scheduler=disabled "--socket=$PWD/socket" \
    "--pid-file=$PWD/pid" &
  for _ in $(seq 1500); do
    kill -0 "$!" || return
    if echo 'select 1' | mysql_sql 2> /dev/null; then return 0; fi
    sleep 0.2
  done
  return 1
}

# Ends the server in a folder, also one that a killed run has left, and removes its files: FOLDER
remove_trial_process() (
  [ -d "$1" ] || exit 0
  pid=$(cat "$1/pid" 2> /dev/null) || :
  # After a reboot, the number may be another process's.
  while [ -n "$pid" ] && [ "$(readlink "/proc/$pid/cwd")" = "$(readlink -f "$1")/data" ]; do
    kill -s QUIT "$pid" || :
    sleep 0.1
  done
  rm -rf "$1"
)
