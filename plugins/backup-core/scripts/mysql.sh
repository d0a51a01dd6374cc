# Saves and loads MySQL and MariaDB servers. Calls for one server must come one after the other.
#
# A server's folder has `users.sql`, and `mysqld-auto.cnf` if `SET PERSIST` was used. A database's folder has `dump`,
# `about` and `users.sql`. There is no `users.sql` where root's password is unknown: see `look_mysql`.
# Functions in round brackets keep their variables to themselves. The helpers read `$container` and `$folder`.
# shellcheck disable=SC2030,SC2031 # Helpers are called inside the subshell that sets their variables.

# Runs in the container: logs in, and becomes the client (if $0 is `client`) or the dump program, with the arguments $@.
# Nobody knows a random password of root. The user that the image made may do everything in the image's database.
mysql_login='
  if [ "$0" = client ]; then program=mariadb other=mysql; else program=mariadb-dump other=mysqldump; fi
  command -v "$program" > /dev/null || program=$other
  user=root file=${MARIADB_ROOT_PASSWORD_FILE:-$MYSQL_ROOT_PASSWORD_FILE}
  password=${MARIADB_ROOT_PASSWORD:-$MYSQL_ROOT_PASSWORD}
  is_unknown=$MARIADB_RANDOM_ROOT_PASSWORD$MYSQL_RANDOM_ROOT_PASSWORD$MARIADB_ROOT_PASSWORD_HASH
  if [ -n "$RUNBOOK_DB_USER" ]; then
    user=$RUNBOOK_DB_USER password="" file=""
  elif [ -n "$RUNBOOK_DB_HAS_PASSWORD" ]; then
    password="" file=""
  elif [ -z "$password$file" ] && [ -n "$is_unknown" ]; then
    user=${MARIADB_USER:-${MYSQL_USER:-root}} file=${MARIADB_PASSWORD_FILE:-$MYSQL_PASSWORD_FILE}
    password=${MARIADB_PASSWORD:-$MYSQL_PASSWORD}
  fi
  [ -n "$password" ] || [ -z "$file" ] || password=$(cat "$file")
  [ -z "$password" ] || export MYSQL_PWD="$password"
  set -- --user="$user" --default-character-set=utf8mb4 --max-allowed-packet=1G "$@"
  [ -z "$RUNBOOK_DB_SOCKET" ] || exec "$program" --no-defaults --protocol=socket --socket="$RUNBOOK_DB_SOCKET" "$@"
  [ -z "$RUNBOOK_DB_PORT" ] || set -- --protocol=tcp --port="$RUNBOOK_DB_PORT" "$@"
  # In a container, MYSQL_HOST is meant for the application.
  [ -n "$RUNBOOK_DB_IS_ON_HOST" ] || set -- --host=localhost "$@"
  exec "$program" "$@"'

# Runs the SQL on stdin, and prints the answers as they are: OPTION...
mysql_sql() {
  server_exec -i "$container" sh -c "$mysql_login" client --batch --raw --skip-column-names --binary-mode "$@"
}

# Runs the dump program: ARGUMENT...
mysql_dump() {
  server_exec "$container" sh -c "$mysql_login" dump "$@"
}

# Runs a command, and fails with its last error, without the statement that a client may quote: MESSAGE COMMAND...
mysql_try() (
  message=$1
  shift
  { errors=$("$@" 2>&1 >&4); } 4>&1 || fail "$message: $(printf '%s\n' "$errors" | mysql_last_error)"
)

# Prints the last error of the messages on stdin, in short.
mysql_last_error() {
  awk '/^ERROR / { error = $0 } NF { last = $0 } END { print substr(error != "" ? error : last, 1, 300) }' |
    sed "s/ near '.*//"
}

# Prints a name as an SQL identifier: NAME
mysql_quote() {
  printf '`%s`' "$(printf '%s\n' "$1" | sed 's/`/``/g')"
}

# Prints the folders and databases of a server that is ready: CONTAINER
# A line `limited<TAB>USER` comes last if we aren't root: other users and their databases can't be seen or saved then.
look_mysql() (
  container=$1
  facts=$(mysql_try "MySQL in $container doesn't answer" mysql_facts) || exit 1
  case $facts in
    'skip_networking	1'*)
      # The image's first server has no network, and the entry point is still the container's first process.
      server_exec "$container" grep -qxE 'mysqld|mariadbd' /proc/1/comm ||
        fail "MySQL in $container is still being set up by its image"
      ;;
    'skip_networking	0'*) ;;
    *) fail "MySQL in $container gave an answer that isn't understood" ;;
  esac
  printf '%s\n' "$facts" | awk -F '\t' '
    $1 == "database" || $1 == "limited" { print; next }
    $2 ~ /^\// {
      path = $2
      if ($1 == "log_bin_basename") sub(/[^\/]*$/, "", path)
      sub(/\/+$/, "", path)
      if (data == "") data = path; else if (index(path "/", data "/") == 1 || path in seen) next
      seen[path]
      print "files\t" path
    }'
)

# Prints the server's folders, with the data folder first, and its databases.
mysql_facts() {
  mysql_sql <<'SQL'
select 'skip_networking', @@skip_networking + 0;
select 'datadir', @@datadir;
show global variables where variable_name in
  ('innodb_data_home_dir', 'innodb_log_group_home_dir', 'innodb_undo_directory', 'log_bin_basename');
select 'database', coalesce(n, 0), schema_name from information_schema.schemata left join (
  select hex(table_schema) as id, count(*) as n from information_schema.tables
  where table_type not like '%VIEW' group by id) as counts on id = hex(schema_name)
where schema_name not in ('information_schema', 'performance_schema', 'mysql', 'sys', 'lost+found')
  and schema_name not like '#mysql50#%' order by schema_name;
select 'limited', substring_index(current_user(), '@', 1) from dual where current_user() not like 'root@%';
SQL
}

# Prints the rows and the name of each table: CONTAINER NAME
look_mysql_tables() (
  container=$1
  counts=$(mysql_try "the database $2 in $container can't be read" mysql_sql "--database=$2" <<'SQL'
select concat('select concat(count(*), ', quote(concat(' ', table_name)), ') from `', replace(table_name, '`', '``'), '`;')
from information_schema.tables where table_schema = database() and table_type not like '%VIEW';
SQL
  ) || exit 1
  printf '%s\n' "$counts" | mysql_try "the rows of $2 in $container can't be counted" mysql_sql "--database=$2"
)

# Waits up to five minutes for the server to be ready.
mysql_wait() (
  deadline=$(($(date +%s) + 300))
  until problem=$(look_mysql "$container" 2>&1 > /dev/null); do
    [ "$(date +%s)" -lt "$deadline" ] || fail "$problem"
    server_runs || fail "MySQL in $container has stopped: see \`docker logs $container\`"
    sleep 0.5
  done
)

# Saves users and persisted settings: CONTAINER FOLDER
dump_mysql_server() (
  container=$1 folder=$2
  umask 077
  mkdir -p "$folder"
  mysql_dump_users
  data=$(echo 'select @@datadir' | mysql_sql)
  server_exec "$container" sh -c '[ ! -e "$0" ] || cat "$0"' "$data/mysqld-auto.cnf" > "$folder/mysqld-auto.cnf"
  [ -s "$folder/mysqld-auto.cnf" ] || rm "$folder/mysqld-auto.cnf"
)

# Writes `users.sql`, if we are root.
mysql_dump_users() (
  login=$(echo 'select current_user(), version()' | mysql_sql)
  case $login in
    root@*MariaDB*) mysql_dump --system=users > "$folder/users.sql" 2> /dev/null && exit ;;
    root@*) ;;
    *)
      # A user that was named may be an administrator.
      [ -n "${RUNBOOK_DB_USER:-}" ] && mysql_show_users > "$folder/users.sql" 2> /dev/null || rm -f "$folder/users.sql"
      exit 0
      ;;
  esac
  mysql_try "the users of $container can't be dumped" mysql_show_users > "$folder/users.sql"
)

# Prints the statements that make the users, for servers whose dump program can't.
# Passwords are bytes, which only newer versions write as text.
mysql_show_users() (
  questions=$(mysql_sql <<'SQL'
select concat('show create user ', quote(user), '@', quote(host), '; show grants for ', quote(user), '@', quote(host),
  ';') from mysql.user where user <> '' and user not like 'mysql.%';
SQL
  ) || exit 1
  statements=$(printf '%s\n' '/*!80017 set print_identified_with_as_hex = 1 */;' "$questions" | mysql_sql) || exit 1
  printf '%s\n' "$statements" | sed 's/$/;/'
)

# Saves one database: CONTAINER FOLDER NAME
dump_mysql() (
  container=$1 folder=$2 name=$3
  umask 077
  mkdir -p "$folder"
  description=$(mysql_try "the database $name in $container can't be read" mysql_describe)
  printf '%s\n' "${description#*	}" > "$folder/about"
  mysql_try "the database $name in $container can't be dumped" \
    mysql_dump_database "${mysql_consistency:-${description%%	*}}" --routines --events --triggers > "$folder/dump"
  mysql_check_dump
  mysql_dump_users
)

# Prints the option that makes a dump of `$name` consistent, and the database's character set and collation.
# Tables without transactions, such as MyISAM's, have to be locked.
mysql_describe() {
  mysql_sql "--database=$name" <<'SQL'
select if(count(*) = 0, '--single-transaction', '--lock-tables'), @@character_set_database, @@collation_database
from information_schema.tables join information_schema.engines using (engine)
where table_schema = database() and transactions <> 'YES';
SQL
}

# Prints a dump of `$name`, without MySQL's line about its own transactions, which no other server takes: OPTION...
mysql_dump_database() {
  mysql_dump --quick --hex-blob --no-tablespaces --skip-dump-date --loose-set-gtid-purged=OFF "$@" -- "$name"
}

# Fails unless the dump has its last line.
mysql_check_dump() {
  tail -n 1 "$folder/dump" | grep -q '^-- Dump completed' || fail "the dump of $name in $container isn't whole"
}

# Gives a new server the users that views and routines name: CONTAINER FOLDER
prepare_mysql() (
  container=$1 folder=$2
  mysql_wait
  mysql_load_users missing
)

# Gives a new server all passwords and grants, and its persisted settings, which could hinder a load: CONTAINER FOLDER
finish_mysql() (
  container=$1 folder=$2
  mysql_wait
  mysql_load_users all
  [ ! -e "$folder/mysqld-auto.cnf" ] || mysql_load_settings
)

# Adds the users that a server lacks: CONTAINER FOLDER
add_mysql_users() (
  container=$1 folder=$2
  mysql_load_users missing
)

# Puts the file of `SET PERSIST` into the data folder, and restarts the server, which only reads it at its start.
mysql_load_settings() (
  data=$(echo 'select @@datadir' | mysql_sql)
  server_exec -i "$container" sh -ec '
    cd "$0"
    umask 027
    cat > mysqld-auto.runbook
    [ "$(id -u)" != 0 ] || chown "$(stat -c %u:%g mysql)" mysqld-auto.runbook
    sync mysqld-auto.runbook
    mv mysqld-auto.runbook mysqld-auto.cnf' "$data" < "$folder/mysqld-auto.cnf"
  progress "restart $container with its saved settings"
  docker restart -t 120 "$container" > /dev/null
  mysql_wait
)

# Loads `users.sql`. The argument says which users are set as saved: missing | all
mysql_load_users() (
  [ -e "$folder/users.sql" ] || exit 0
  existing=$(mysql_try "the users of $container can't be read" mysql_accounts)
  statements=$(mysql_choose_users "$1" "$existing")
  printf '%s\n' "$statements" | mysql_grant
)

# Prints each account in both ways in which servers quote it. MariaDB's roles have no host.
mysql_accounts() {
  mysql_sql <<'SQL'
select concat(quote(user), if(host = '', '', concat('@', quote(host)))) from mysql.user;
select concat('`', replace(user, '`', '``'), if(host = '', '', concat('`@`', host)), '`') from mysql.user;
SQL
}

# Prints the statements of `users.sql` that are to be run, with users before their grants and roles: MODE EXISTING
# The server's own accounts stay. So does `healthcheck`, whose password MariaDB's image keeps in the new data folder.
mysql_choose_users() {
  MODE=$1 EXISTING=$2 awk '
    BEGIN {
      count = split(ENVIRON["EXISTING"], lines, "\n")
      for (i = 1; i <= count; i++) existing[lines[i]]
      name = "((`[^`]*`)+|\047([^\047\\\\]|\\\\.)*\047)"
      subject = "(USER|TO|FOR|FROM) " name "(@" name ")?"
    }
    /^(--|$)/ || /enable the sandbox mode/ { next }
    {
      account = match($0, subject) ? substr($0, RSTART, RLENGTH) : ""
      sub(/^[A-Z]* /, "", account)
      is_root = account ~ /^.root.@/
      if (account ~ /^.(healthcheck|mariadb\.sys|mysql\.[a-z]*).@/) next
      if (account in existing && ENVIRON["MODE"] == "missing" && !(is_root && / WITH ADMIN OPTION/)) next
    }
    /^CREATE USER / {
      if (match($0, / DEFAULT ROLE .* REQUIRE (NONE|SSL|X509|SUBJECT|ISSUER|CIPHER)/)) {
        roles = substr($0, RSTART, RLENGTH)
        sub(/ REQUIRE [A-Z0-9]*$/, "", roles)
        $0 = substr($0, 1, RSTART - 1) substr($0, RSTART + length(roles))
        last = last "ALTER USER " account roles ";\n"
      }
      if (account in existing) sub(/^CREATE/, "ALTER")
      print
      if (account in existing && !is_root) print "REVOKE ALL PRIVILEGES, GRANT OPTION FROM " account ";"
      next
    }
    !(is_root && account in existing && /^GRANT .* ON /) { grants = grants $0 "\n" }
    END { printf "%s%s", grants, last }' "$folder/users.sql"
}

# Runs the statements about users on stdin. These errors don't count: a role exists already (1396), or a grant names a
# database (1049), column (1054), user (1133, 1410), table (1146) or routine (1305) that isn't there.
# `load_mysql` repeats such grants.
mysql_grant() (
  answers=$({ cat; echo "select 'finished';"; } | mysql_sql --force 2>&1) || :
  errors=$(printf '%s\n' "$answers" | grep '^ERROR ' |
    grep -vE '^ERROR (1049|1054|1133|1146|1305|1410) |^ERROR 1396 .*CREATE ROLE') || :
  [ -z "$errors" ] && printf '%s\n' "$answers" | grep -qx finished ||
    fail "the users of $container can't be loaded: $(printf '%s\n' "${errors:-$answers}" | mysql_last_error)"
)

# Replaces a database with its dump: CONTAINER FOLDER NAME
load_mysql() (
  container=$1 folder=$2 name=$3
  mysql_check_dump
  IFS='	' read -r character_set collation < "$folder/about"
  quoted=$(mysql_quote "$name")
  printf 'drop database if exists %s; create database %s character set %s collate %s;\n' \
    "$quoted" "$quoted" "$character_set" "$collation" |
    mysql_try "the database $name can't be created in $container as it was" mysql_sql
  # As text, a file in a row is twice as long, and may be longer than the server usually takes. Only root can allow it.
  if limit=$(echo 'select @@global.max_allowed_packet; set global max_allowed_packet = 1073741824' |
    mysql_sql 2> /dev/null); then
    trap 'echo "set global max_allowed_packet = $limit" | mysql_sql' EXIT
  fi
  # MariaDB's first line stops older clients.
  sed '1{/enable the sandbox mode/d;}' "$folder/dump" |
    mysql_try "the database $name can't be loaded into $container" mysql_sql "--database=$name" > /dev/null
  [ ! -e "$folder/users.sql" ] || mysql_grant_objects "$quoted"
)

# Drops a database of a new server, with what its image has made in it: CONTAINER NAME
clear_mysql() (
  container=$1
  printf 'drop database if exists %s;\n' "$(mysql_quote "$2")" | mysql_sql
)

# Repeats the grants on single tables and routines, which can only be given once those exist: QUOTED_NAME
mysql_grant_objects() (
  grants=$(DATABASE=" $1.\`" awk '/^GRANT / && index($0, ENVIRON["DATABASE"])' "$folder/users.sql")
  [ -z "$grants" ] || printf '%s\n' "$grants" | mysql_grant
)

# Prints the rows of the dump and of the server, with a digest of the counts of all tables: CONTAINER FOLDER NAME
look_mysql_rows() (
  container=$1 folder=$2 name=$3
  mysql_count_rows dump < "$folder/dump"
  mysql_try "the database $name in $container can't be read" mysql_dump_database --single-transaction --skip-triggers |
    mysql_count_rows server
)

# Sums up the dump on stdin: LABEL
# A row is an opening bracket outside of strings. MySQL writes many on a line, and MariaDB each on its own.
mysql_count_rows() (
  counts=$(awk '
    /^DELIMITER / { is_routine = $2 != ";" }
    is_routine { next }
    /^-- Dumping data for table / { table = $0; rows[table] = 0 }
    sub(/^INSERT INTO (`[^`]*`)+ (\((`[^`]*`|, ?)+\) )?VALUES/, "") { is_insert = 1 }
    is_insert {
      gsub(/\\./, "")
      gsub(/\047[^\047]*\047/, "")
      rows[table] += gsub(/\(/, "")
      is_insert = !/;$/
    }
    { is_whole = /^-- Dump completed/ }
    END { for (table in rows) printf "%.0f %s\n", rows[table], table; exit !is_whole }') ||
    fail "the rows of $name in $container can't be counted in the $1"
  rows=$(printf '%s\n' "$counts" | awk '{ rows += $1 } END { printf "%.0f", rows }')
  digest=$(printf '%s\n' "$counts" | sort | cksum)
  printf '%s\t%s\t%s\n' "$1" "$rows" "${digest%% *}"
)
