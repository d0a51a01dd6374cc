# Switches a database server between its restored files and its dumps, and tries the logins of its applications.
# shellcheck disable=SC2016,SC2034,SC2154 # Containers expand their scripts, and the libraries share their variables.

# look_container PROJECT SERVICE
look_container() {
  docker ps --all --filter "label=com.docker.compose.project=$1" --filter "label=com.docker.compose.service=$2" \
    --filter label=com.docker.compose.oneoff=False --format '{{.Names}}'
}

look_dump_kinds() { for file; do dump_kind "$file"; done; }

# look_at_server postgres|mysql CONTAINER
look_at_server() { engine=$1 kind=$1 container=$2; }

# Waits for the server, and prints its databases. One that restarts isn't waited for.
look_databases() {
  deadline=$(($(date +%s) + 600)) state='{{.State.Status}} {{.RestartCount}}'
  first=$(docker inspect -f "$state" "$container")
  until "look_$engine" "$container" > "$private/facts" 2> "$private/said"; do
    [ "$(docker inspect -f "$state" "$container")" = "running ${first#* }" ] ||
      fail "the server stops: $(docker logs --tail 30 "$container" 2>&1 | grep -aiE 'fatal|panic|error' | tail -n 1)"
    # A refusal only passes while the image sets the server up.
    ! grep -qE 'ERROR 1045|FATAL: +(role|password)' "$private/said" || deadline=$((deadline - 10))
    [ "$(date +%s)" -lt "$deadline" ] || fail "$(cat "$private/said")"
    sleep 0.5
  done
  sed -n 's/^database\t[0-9]*\t//p' "$private/facts"
}

# Prints the users that can log in, and each database with the rows of its tables.
look_holdings() {
  look_databases > "$private/names"
  case $engine in
    postgres) ask_postgres template1 "select 'user', rolname from pg_authid where rolcanlogin and rolpassword <> ''" ;;
    *) grep -q ^limited "$private/facts" || echo "select 'user', user from mysql.user where user not like 'healthcheck'" | mysql_sql ;;
  esac
  while IFS= read -r name; do
    printf 'database\t%s\n' "$name"
    "look_${engine}_tables" "$container" "$name" < /dev/null
  done < "$private/names"
}

# Reads all rows of files that were copied while the server ran. PostgreSQL's indexes may not fit them, and are made anew.
check_server_files() {
  look_databases > "$private/names"
  while IFS= read -r name; do
    case $engine in
      postgres) postgres_run "$name" pg_dump; ask_postgres "$name" 'reindex database :"DBNAME"' ;;
      *) mysql_dump_database ;;
    esac < /dev/null > /dev/null
  done < "$private/names"
}

# set_files_aside PLACE: starts the server empty, and prints where its files are.
set_files_aside() {
  docker stop -t 120 "$container" > /dev/null
  find_path "$1"
  read_note "load $1"
  away=$(aside_of "$1" files)
  write_note "load $1" "$state" "$away"
  move_tree "$path" "$away"
  mkdir -p "$path"
  copy_owner_and_mode "$away" "$path"
  docker start "$container" > /dev/null
  printf '%s\n' "$away"
}

# return_files PLACE: undoes that, also after a crash. What the server has meanwhile is kept.
return_files() {
  read_note "load $1"
  [ -n "$noted_path" ] && exists "$noted_path" || return 0
  docker stop -t 120 "$container" > /dev/null
  find_path "$1"
  replace_data "$noted_path" "$path" "$(aside_of "$1" from-dump)"
  docker start "$container" > /dev/null
}

# look_at_variables FOLDER OPTION...: lists the environment of each service of a project. It stays on the host.
look_at_variables() {
  compose_config "$@" | awk '
    /^    "/ { service = $1; gsub(/[":]/, "", service) }
    /^      [^ ]/ { is_environment = $1 == "\"environment\":" }
    is_environment && sub(/^        "/, "") && sub(/": "/, "=") {
      sub(/",?$/, ""); gsub(/\$\$/, "$"); gsub(/\\\\/, "\001"); gsub(/\\"/, "\"")
      gsub(/\\u0026/, "\\&"); gsub(/\\u003c/, "<"); gsub(/\\u003e/, ">")
      print service "/" $0
    }' | tr '\001' '\134' > "$private/variables"
}

# look_at_login DATABASE USER [SERVICE/]VARIABLE: sets `$secret` to the password, which may be part of an address.
look_at_login() {
  database=$1 user=$2
  case $3 in
    */*) secret=$(NAME=$3= awk 'index($0, ENVIRON["NAME"]) == 1 { sub(/[^=]*=/, ""); print }' "$private/variables") ;;
    *) secret=$(server_exec "$container" sh -c 'value() { env | sed -n "s/^$1=//p"; }
      value "$0" | grep . || cat "$(value "$0_FILE")"' "$3" 2> /dev/null) || : ;;
  esac
  case $secret in *://*@*)
    secret=${secret#*://*:}
    secret=$(printf '%s\n' "${secret%@*}" | sed 's/\\/&&/g; s/%\([0-9A-Fa-f]\{2\}\)/\\x\1/g' | bash -c 'printf %b "$(cat)"') ;;
  esac
}

# Logs in from the network, as an application does, and prints the number of tables that it sees. Images trust localhost.
look_login() {
  [ -n "$secret" ] || { echo unknown; return; }
  address=$(docker inspect -f '{{range .NetworkSettings.Networks}}{{.IPAddress}} {{end}}' "$container" | grep -oE '[0-9.]{7,}' | head -n 1)
  case $container in runbook-trial-*) address=$trial_address ;; esac
  query='select count(*) from information_schema.tables where table_schema'
  case $engine in
    postgres) echo "$query not in ('pg_catalog', 'information_schema')" |
      PGPASSWORD=$secret postgres_sql "$database" -h "${address:-127.0.0.1}" -U "$user" ;;
    *) echo "$query = database()" | MYSQL_PWD=$secret mysql_sql "--database=$database" "--user=$user" "--host=${address:-127.0.0.1}" \
      --protocol=tcp ;;
  esac
}

# Adds the user of an application, which the dump of a single database lacks. One with a password stays as it is.
add_login() {
  [ -n "$secret" ] || return 0
  quoted=$(printf '%s\n' "$secret" | sed "s/['\\\\]/&&/g")
  case $engine in
    postgres) postgres_sql template1 -v "user=$user" -v "database=$database" <<SQL ;;
select format('alter role %I password %L', rolname, E'$quoted'), format('alter database %I owner to %I', :'database', rolname)
from pg_authid where rolname = :'user' and rolpassword is null \gexec
SQL
    *) printf '%s\n' "create user $(mysql_quote "$user") identified by '$quoted';" \
      "grant all on $(mysql_quote "$database").* to $(mysql_quote "$user")" | mysql_sql ;;
  esac > /dev/null 2>&1 || : # `look_login` decides.
}

# Prints the roles that a dump has named without their passwords.
look_locked_roles() {
  [ "$engine" != postgres ] || ask_postgres template1 "select 'locked', rolname from pg_authid where rolcanlogin and rolpassword is null
    and rolname <> 'postgres' and shobj_description(oid, 'pg_authid') = 'made by runbook'"
}

# stage_for_trial FETCHED SOURCE ROOT PATH: moves a fetched path to its place below the root of a test restore.
stage_for_trial() {
  mkdir -p "$3"
  check_inside "$3" "$4"
  mkdir -p "$3${4%/*}"
  mv -T "$1${2%/}" "$3$4"
}

# The server may run as any user. The folder above is private.
open_to_all() { chmod 1777 "$1"; }

# start_trial_server SERVICE ARGUMENT...: runs a service without a network, with its variables.
start_trial_server() {
  printf '%s=trial\n' POSTGRES_PASSWORD MYSQL_ROOT_PASSWORD > "$private/environment"
  ! grep -q "^$1/" "$private/variables" || sed -n "s|^$1/||p" "$private/variables" > "$private/environment"
  shift
  docker run --detach --name "$container" --network none --env-file "$private/environment" "$@" > /dev/null
}

# It only exists inside the container, and is one that isn't trusted.
trial_address=192.0.2.1

add_trial_address() {
  nsenter --net --target "$(docker inspect -f '{{.State.Pid}}' "$container")" ip address replace "$trial_address" dev lo
}
