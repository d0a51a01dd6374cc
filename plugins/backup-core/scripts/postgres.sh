# Saves and loads PostgreSQL servers. Calls for one server must come one after the other.
#
# A server's folder has `roles.sql`, `config.tar` and `config.folders`. A database's folder has `dump`, `about`,
# `locale`, `options`, `settings`, `roles.sql`, and `timescaledb` if it needs that. Older backups lack `config.*`,
# `locale` and `options`.
# Functions in round brackets keep their variables to themselves. The helpers read `$container` and `$folder`.
# shellcheck disable=SC2030,SC2031 # Helpers are called inside the subshell that sets their variables.

# Runs in the container: logs in as the image's superuser, to the database $0, and becomes the program $@.
# The name goes into PGDATABASE, because `-d` would read one with `=` as a connection string.
postgres_login='
  [ -z "$POSTGRES_USER_FILE" ] || POSTGRES_USER=$(cat "$POSTGRES_USER_FILE")
  [ ! -r "$POSTGRES_PASSWORD_FILE" ] || POSTGRES_PASSWORD=$(cat "$POSTGRES_PASSWORD_FILE")
  export PGDATABASE="$0" PGUSER="${RUNBOOK_DB_USER:-${POSTGRES_USER:-postgres}}"
  export PGPASSWORD="${PGPASSWORD:-$POSTGRES_PASSWORD}"
  export PGOPTIONS="-c statement_timeout=0 -c default_transaction_read_only=off -c synchronous_commit=local"
  PGOPTIONS="$PGOPTIONS -c client_min_messages=error -c standard_conforming_strings=on"
  if [ -r "$PGDATA/postmaster.pid" ]; then
    { read -r _; read -r _; read -r _; read -r port; read -r sockets; } < "$PGDATA/postmaster.pid"
    export PGPORT="$port" PGHOST="${sockets:-localhost}"
  fi
  [ -z "$RUNBOOK_DB_PORT" ] || export PGPORT="$RUNBOOK_DB_PORT"
  if [ -z "$RUNBOOK_DB_HAS_LOGIN" ] && [ "$(id -u)" = 0 ] && id "$PGUSER" > /dev/null 2>&1; then
    ! command -v runuser > /dev/null || exec runuser -u "$PGUSER" -- "$@"
    ! command -v gosu > /dev/null || exec gosu "$PGUSER" "$@"
  fi
  exec "$@"'

# Runs a program of the container, logged in to a database: DATABASE PROGRAM ARGUMENT...
postgres_run() {
  server_exec -i "$container" sh -c "$postgres_login" "$@"
}

# Runs the SQL on stdin in a database, and stops at the first error: DATABASE OPTION...
postgres_sql() (
  database=$1
  shift
  postgres_run "$database" psql -XAtqw -F '	' -v ON_ERROR_STOP=1 -v VERBOSITY=terse -f - "$@"
)

# Runs a command, and fails with the end of its errors, which may quote rows: MESSAGE COMMAND...
postgres_try() (
  message=$1
  shift
  { errors=$("$@" 2>&1 >&4); } 4>&1 ||
    fail "$message: $(printf '%s\n' "$errors" | tail -n 3 | cut -c 1-300 | tr -s '\n\t' '  ')"
)

# Prints the folders and databases of a server that is ready: CONTAINER
look_postgres() (
  container=$1
  facts=$(postgres_try "PostgreSQL in $container doesn't answer" postgres_facts) || exit 1
  [ "$facts" != temporary ] || fail "PostgreSQL in $container is still being set up by its image"
  printf '%s\n' "$facts" | while IFS= read -r line; do
    case $line in
      files*) printf '%s\n' "$line" ;;
      database*)
        name=${line#database?}
        tables=$(postgres_try "the database $name in $container can't be read" postgres_count_tables "$name") || exit 1
        printf 'database\t%s\t%s\n' "$tables" "$name"
        ;;
      *) fail "PostgreSQL in $container gave an answer that isn't understood" ;;
    esac
  done
)

# Prints the server's folders and the names of its databases, or only `temporary`.
# The image's first server has no network, and the entry point is still the container's first process.
postgres_facts() {
  postgres_sql template1 <<'SQL'
\set first_process `cat /proc/1/comm`
select setting = '' and source = 'command line' and :'first_process' <> 'postgres' as is_temporary,
  current_setting('data_directory') as data
from pg_settings where name = 'listen_addresses' \gset
\if :is_temporary
  \echo temporary
  \quit
\endif
\set data `readlink -f :'data'`
\set wal `readlink -f :'data'/pg_wal`
select 'files', :'data';
select 'files', path
from (select :'wal' as path union select pg_tablespace_location(oid) from pg_tablespace) as paths
where path like '/%' and strpos(path, :'data' || '/') <> 1 order by path;
-- Users' objects have numbers from 16384. The limit -2 marks a database that was partly dropped.
select 'database', datname from pg_database
where datname <> 'template0' and datconnlimit <> -2 and (datname <> 'template1' or 16384 <= any (
  select max(oid) from pg_class union all select max(oid) from pg_proc union all select max(oid) from pg_type
  union all select max(oid) from pg_namespace union all select max(oid) from pg_extension))
order by datname;
SQL
}

# Counts the tables of a database, without those of PostgreSQL and its extensions: NAME
postgres_count_tables() {
  postgres_sql "$1" <<'SQL'
select count(*) from pg_class as c
where relkind in ('r', 'p') and relpersistence <> 't' and oid >= 16384 and not exists (
  select from pg_depend where classid = 'pg_class'::regclass and objid = c.oid and deptype = 'e');
SQL
}

# Prints the rows and the name of each table that we may read: CONTAINER NAME
look_postgres_tables() (
  container=$1
  postgres_try "the rows of $2 in $container can't be counted" postgres_sql "$2" <<'SQL'
select format('select count(*) || %L from %s', ' ' || translate(oid::regclass::text, E'\n"', ' '), oid::regclass)
from pg_class as c
where relkind in ('r', 'p') and relpersistence <> 't' and oid >= 16384 and has_table_privilege(oid, 'select')
  and not exists (select from pg_inherits where inhrelid = c.oid)
  and not exists (select from pg_depend where classid = 'pg_class'::regclass and objid = c.oid and deptype = 'e') \gexec
SQL
)

# Waits up to five minutes for the server to be ready.
postgres_wait() (
  deadline=$(($(date +%s) + 300))
  until answer=$(postgres_facts 2> /dev/null) && [ "$answer" != temporary ]; do
    [ "$(date +%s)" -lt "$deadline" ] || { look_postgres "$container" > /dev/null; exit; }
    server_runs || fail "PostgreSQL in $container has stopped: see \`docker logs $container\`"
    sleep 0.3
  done
)

# Prints the server's data folder.
postgres_data_folder() {
  echo 'show data_directory' | postgres_sql template1
}

# Prints the data folder, if `copy_postgres` can copy all data of the server `$container`.
look_postgres_copy() (
  postgres_run template1 pg_basebackup --version > /dev/null < /dev/null
  postgres_run template1 psql -XAtqw -d replication=true -c IDENTIFY_SYSTEM > /dev/null < /dev/null
  data=$(postgres_sql template1 <<'SQL'
select current_setting('data_directory') where current_setting('server_version_num')::int >= 130000
  and not pg_is_in_recovery() and not exists (select from pg_tablespace where oid >= 16384);
SQL
  )
  [ -n "$data" ] || fail "PostgreSQL is older than 13, is a standby, or has tablespaces"
  server_exec "$container" readlink -f "$data"
)

# Prints an archive of the data folder at one moment. A server that starts on it finishes the copy by itself.
copy_postgres() { postgres_run template1 pg_basebackup -w -Ft -X fetch -c fast -D - < /dev/null; }

# Saves roles, tablespaces and settings: CONTAINER FOLDER
dump_postgres_server() (
  container=$1 folder=$2
  umask 077
  mkdir -p "$folder"
  postgres_dump_roles
  data=$(postgres_data_folder)
  entries=$(postgres_try "the settings of $container can't be read" postgres_list_config "$data")
  printf '%s\n' "$entries" | sed -n 's/^folder //p' > "$folder/config.folders"
  printf '%s\n' "$entries" | sed '/^folder /d' |
    postgres_try "the settings of $container can't be read" server_exec -i -w "$data" "$container" sh -c '
      while IFS= read -r file; do set -- "$@" "$file"; done
      exec tar -cf - "$@"' > "$folder/config.tar"
)

# Lists the small files of the data folder that aren't the server's own, and such folders, behind `folder`: PATH
# Settings can include any file, and name certificates and folders, without which the server doesn't start.
postgres_list_config() {
  server_exec -w "$1" "$container" find . -mindepth 1 \
    \( -path ./base -o -path ./global -o -path ./log -o -name lost+found -o -name '*.runbook' \
    -o -path './pg_*' ! -type f -o -type d -exec test -e '{}/PG_VERSION' \; \) -prune \
    -o -type d -exec printf 'folder %s\n' {} \; \
    -o \( -type l -o -type f -size -1024k \) ! -name PG_VERSION ! -name 'postmaster.*' ! -name '*.signal' \
    ! -name recovery.conf ! -name 'backup_label*' ! -name 'tablespace_map*' ! -name current_logfiles ! -name '*.log' \
    -print
}

# Writes `roles.sql`, which also has the tablespaces.
postgres_dump_roles() {
  # Only a superuser may read the passwords.
  [ -z "${RUNBOOK_DB_USER:-}" ] || [ "$(echo 'show is_superuser' | postgres_sql template1)" != off ] ||
    set -- --no-role-passwords
  postgres_try "the roles of $container can't be dumped" \
    postgres_run template1 pg_dumpall -w --globals-only "$@" < /dev/null > "$folder/roles.sql"
}

# Saves one database: CONTAINER FOLDER NAME
dump_postgres() (
  container=$1 folder=$2 name=$3
  umask 077
  mkdir -p "$folder"
  postgres_try "the database $name in $container can't be dumped" \
    postgres_run "$name" pg_dump -w -Fc -Z0 < /dev/null > "$folder/dump"
  # This reads to the end: a dump that was cut off still has its table of contents.
  postgres_try "the dump of $name in $container isn't whole" \
    postgres_run "$name" pg_restore -f /dev/null < "$folder/dump"
  description=$(postgres_describe "$name")
  printf '%s\n' "$description" | FOLDER=$folder awk -F '\t' '
    BEGIN { printf "" > (ENVIRON["FOLDER"] "/settings") }
    { print substr($0, length($1) + 2) > (ENVIRON["FOLDER"] "/" $1) }'
  postgres_dump_roles
)

# Prints what a dump lacks, each line behind the name of its file: NAME
# Lines of `settings` are the two halves of a statement around the database's name. Immich needs its search path.
postgres_describe() {
  postgres_sql "$1" <<'SQL'
select oid as id from pg_database where datname = current_database() \gset
select 'about', pg_get_userbyid(datdba), pg_encoding_to_char(encoding), datcollate, datctype
from pg_database where oid = :id;
-- These columns differ between versions, and JSON has null for those that are missing.
select 'locale', case d->>'datlocprovider'
  when 'i' then format('locale_provider icu icu_locale %L', coalesce(d->>'datlocale', d->>'daticulocale'))
    || coalesce(' icu_rules ' || quote_literal(translate(d->>'daticurules', E'\n', ' ')), '')
  when 'b' then format('locale_provider builtin builtin_locale %L', d->>'datlocale')
  when 'c' then 'locale_provider libc' end
from (select to_json(pg_database) as d from pg_database where oid = :id) as databases;
select 'options', format('is_template %s', datistemplate::text)
  || case when spcname = 'pg_default' then '' else format(' tablespace %I', spcname) end
from pg_database as d join pg_tablespace as t on t.oid = dattablespace where d.oid = :id;
select 'libraries', setting from pg_settings where name = 'shared_preload_libraries' and setting <> '';
select 'timescaledb', extversion from pg_extension where extname = 'timescaledb';
select 'settings', head, tail || coalesce(
  ' E' || replace(replace(ltrim(quote_literal(string), 'E'), E'\n', '\n'), E'\t', '\t'), '')
from (
  select case when setrole = 0 then 'alter database'
      else format('alter role %I in database', pg_get_userbyid(setrole)) end,
    format('set %s to', key) || case when is_list then ' ' || value else '' end,
    case when not is_list then value end
  from pg_db_role_setting, unnest(setconfig) as entry, split_part(entry, '=', 1) as key,
    substr(entry, length(key) + 2) as value,
    lateral (select value <> '' and key in ('search_path', 'temp_tablespaces', 'local_preload_libraries',
      'session_preload_libraries')) as kind (is_list)
  where setdatabase = :id
  union all select 'alter database', 'connection limit ' || datconnlimit, null
  from pg_database where oid = :id and datconnlimit >= 0
  union all select 'comment on database', 'is', description
  from pg_shdescription where objoid = :id and classoid = 'pg_database'::regclass
) as statements (head, tail, string);
select 'settings', 'revoke all on database', format('from public, %I', pg_get_userbyid(datdba))
from pg_database where oid = :id and datacl is not null;
select 'settings', format('grant %s on database', privilege_type),
  'to ' || case when grantee = 0 then 'public' else quote_ident(pg_get_userbyid(grantee)) end
  || case when is_grantable then ' with grant option' else '' end
from pg_database, aclexplode(datacl) where oid = :id;
SQL
}

# Gives a new server the settings and roles that its databases need: CONTAINER FOLDER
# The access rules and our own password wait for `finish_postgres`, since they could lock us out.
prepare_postgres() (
  container=$1 folder=$2
  postgres_wait
  if [ -e "$folder/config.tar" ]; then
    postgres_install_config without-access-rules
    postgres_apply_config
  fi
  postgres_load_roles others
)

# Gives a new server its access rules and all passwords: CONTAINER FOLDER
finish_postgres() (
  container=$1 folder=$2
  postgres_wait
  [ ! -e "$folder/config.tar" ] || postgres_install_config all
  postgres_load_roles all
)

# Adds the roles and tablespaces that a server lacks: CONTAINER FOLDER
add_postgres_users() (
  container=$1 folder=$2
  postgres_load_roles missing
)

# Puts the saved files into the data folder, each in one step, except mounted ones: all | without-access-rules
postgres_install_config() (
  data=$(postgres_data_folder)
  postgres_try "the settings of $container can't be written" server_exec -i "$container" sh -ec '
    data=$0 saved=$0/config.runbook
    rm -rf "$saved"
    mkdir "$saved"
    trap "cd /; rm -rf \"\$saved\"" EXIT
    cd "$saved"
    umask 077
    printf "%s\n" "$2" | while IFS= read -r folder; do mkdir -p "./$folder"; done
    tar -xpf -
    [ "$1" = all ] || rm -f pg_hba.conf pg_ident.conf
    [ "$(id -u)" != 0 ] || chown -hR "$(stat -c %u:%g "$data")" .
    sync ./* 2> /dev/null || :
    files=$(find . -mindepth 1)
    printf "%s\n" "$files" | while IFS= read -r file; do
      target=$data/${file#./}
      [ -e "$file" ] || [ -L "$file" ] || continue
      [ -d "$target" ] || grep -qF " $target " /proc/self/mountinfo || mv -f "$file" "$target"
    done' "$data" "$1" "$(cat "$folder/config.folders")" < "$folder/config.tar"
)

# Puts the settings in force, with a restart if one of them needs it.
postgres_apply_config() (
  refused=$(postgres_sql template1 <<'SQL'
select format('%s, line %s: %s', sourcefile, sourceline, error) from pg_file_settings
where error <> 'setting could not be applied' limit 1;
select pg_reload_conf(), pg_sleep(0.1) \gset
SQL
  )
  [ -z "$refused" ] || fail "PostgreSQL in $container refuses its saved settings: $refused"
  pending=$(echo "select count(*) from pg_settings where pending_restart and source <> 'command line'" |
    postgres_sql template1)
  [ "$pending" != 0 ] || exit 0
  progress "restart $container with its saved settings"
  docker restart -t 60 "$container" > /dev/null
  postgres_wait
)

# Loads `roles.sql`. The argument says which roles are set as saved: missing | others (than our own) | all
postgres_load_roles() (
  [ -s "$folder/roles.sql" ] || fail "the backup of $container has no roles"
  existing=$(postgres_sql template1 <<'SQL'
select 'ROLE ' || quote_ident(rolname) from pg_roles;
select 'TABLESPACE ' || quote_ident(spcname) from pg_tablespace;
select 'SELF ' || quote_ident(session_user);
SQL
  )
  statements=$(postgres_choose_roles "$1" "$existing")
  printf '%s\n' "$statements" | sed -n "/^CREATE TABLESPACE /{s/.* LOCATION '\(\/.*\)'.*/\1/;s/''/'/g;/^\//p;}" |
    while IFS= read -r location; do postgres_make_tablespace_folder "$location" < /dev/null; done
  printf '%s\n' "$statements" | postgres_try "the roles of $container can't be loaded" postgres_sql template1 >/dev/null
)

# Prints the statements of `roles.sql` that are to be run: MODE EXISTING
# Roles are made in one transaction, so none is left without its password. Tablespaces can't be part of one.
postgres_choose_roles() {
  MODE=$1 EXISTING=$2 awk '
    function names_new_role(text,   role) {
      for (role in created) if (index(text, " " role " ") || index(text, " " role ";")) return 1
      return 0
    }
    function is_wanted(text,   kind, name) {
      if (!match(text, /(ROLE|TABLESPACE) (("[^"]*")+|[^ ;]+)/) || text ~ /^SET /) {
        return mode != "missing" || text ~ /^SET / || names_new_role(text)
      }
      kind = name = substr(text, RSTART, RLENGTH)
      sub(/ .*/, "", kind)
      sub(/^[A-Z]* /, "", name)
      if (text ~ /^CREATE / && (kind " " name) in existing) return 0
      if (text ~ /^CREATE ROLE /) created[name]
      if (mode == "missing") return !((kind " " name) in existing)
      return mode == "all" || kind != "ROLE" || !(("SELF " name) in existing)
    }
    BEGIN {
      mode = ENVIRON["MODE"]
      count = split(ENVIRON["EXISTING"], lines, "\n")
      for (i = 1; i <= count; i++) existing[lines[i]]
      # The access rules come in force in the session that sets the passwords.
      if (mode == "all") print "select pg_reload_conf();"
      print "begin;"
    }
    statement == "" && /^(--|\\|$)/ { next }
    {
      statement = statement $0 "\n"
      unquoted = statement
      gsub(/"[^"]*"|\047[^\047]*\047/, "", unquoted)
      if (unquoted ~ /["\047]/ || unquoted !~ /;\n$/) next
      if (mode == "missing" && statement ~ /^GRANT /) sub(/ GRANTED BY .*/, ";\n", statement)
      if (statement ~ /^CREATE TABLESPACE /) print "commit;"
      if (is_wanted(statement)) printf "%s", statement
      statement = ""
    }
    END { print "commit;" }' "$folder/roles.sql"
}

# Makes the folder of a tablespace, for the owner of the data folder: PATH
postgres_make_tablespace_folder() (
  data=$(postgres_data_folder)
  server_exec -u 0 "$container" sh -ec 'mkdir -p "$1"; chown "$(stat -c %u:%g "$0")" "$1"' "$data" "$1"
)

# Replaces a database with its dump: CONTAINER FOLDER NAME
load_postgres() (
  container=$1 folder=$2 name=$3
  [ -s "$folder/dump" ] && [ -s "$folder/about" ] || fail "the backup of the database $name in $container has no dump"
  postgres_try "the dump of $name in $container isn't whole" \
    postgres_run template1 pg_restore -f /dev/null < "$folder/dump"
  if [ -z "${postgres_may_change_locale:-}" ]; then
    postgres_try "the database $name can't be created in $container as it was" postgres_recreate saved > /dev/null
  elif ! postgres_recreate saved > /dev/null 2>&1; then
    postgres_try "the database $name can't be created in $container" postgres_recreate default > /dev/null
    echo "warning: the database ${name%.new} has the server's default locale now, since its own is missing there"
  fi
  has_timescale=false
  if postgres_needs_timescale; then
    has_timescale=true
    postgres_try "TimescaleDB can't be set up for $name in $container" postgres_begin_timescale > /dev/null
  fi
  # The `-d` names no database, so PGDATABASE counts. A fault that isn't the search path is reported the second time.
  postgres_run "$name" pg_restore -w --exit-on-error -1 ${is_trial:+--no-tablespaces} -d application_name=runbook \
    < "$folder/dump" 2> /dev/null ||
    postgres_try "the database $name can't be loaded into $container" postgres_load_with_search_path > /dev/null
  if $has_timescale; then echo 'select public.timescaledb_post_restore()' | postgres_sql "$name" > /dev/null; fi
  # The server would also do this by itself, later. vacuumdb would turn the search path off.
  echo analyze | postgres_sql "$name" > /dev/null 2>&1 || :
)

# Drops the database `$name`, and creates it empty, with its saved owner, grants and settings, and a locale: saved | default
postgres_recreate() (
  IFS='	' read -r owner encoding collate ctype < "$folder/about"
  if [ "$1" = default ]; then
    collate=$(echo "select datcollate from pg_database where datname = 'template0'" | postgres_sql template1)
    ctype=$collate
  fi
  options=$(cat "$folder/locale" "$folder/options" 2> /dev/null) || :
  other_database=template1
  [ "$name" != template1 ] || other_database=postgres
  {
    cat <<'SQL'
select format('create database %I template template0 owner %I encoding %L lc_collate %L lc_ctype %L ',
  :'name', :'owner', :'encoding', :'collate', :'ctype') || :'options' as creation,
  case when current_setting('server_version_num')::int >= 130000 then 'with (force)' else '' end as force \gset
select format('alter database %I is_template false', datname) from pg_database
where datname = :'name' and datistemplate \gexec
select pg_terminate_backend(pid) from pg_stat_activity where datname = :'name' and :'force' = '';
drop database if exists :"name" :force;
:creation;
SQL
    [ ! -e "$folder/settings" ] || postgres_settings
  } | postgres_sql "$other_database" -v "name=$name" -v "owner=$owner" -v "encoding=$encoding" \
    -v "collate=$collate" -v "ctype=$ctype" -v "options=$options"
)

# Prints `settings` as statements about the database :"name". In older backups, a value may go on in the next lines.
postgres_settings() {
  awk '
    /^(alter|comment|grant|revoke) [^\t]*database\t/ { print ";"; sub(/\t/, " :\"name\" ") }
    { print }
    END { print ";" }' "$folder/settings"
}

# Succeeds if the dump needs TimescaleDB. Only old backups have to be searched for it.
postgres_needs_timescale() {
  [ ! -e "$folder/timescaledb" ] || return 0
  [ ! -e "$folder/options" ] || return 1
  postgres_run "$name" pg_restore -l < "$folder/dump" 2> /dev/null | grep ' EXTENSION - timescaledb *$' > /dev/null
}

# Prepares TimescaleDB, which only takes its tables between two calls, and in the version that dumped them.
postgres_begin_timescale() {
  postgres_sql "$name" -v "version=$(cat "$folder/timescaledb" 2> /dev/null)" <<'SQL'
select 'create extension timescaledb schema public'
  || coalesce(' version ' || quote_literal(nullif(:'version', '')), '') \gexec
select public.timescaledb_pre_restore();
SQL
}

# Loads the dump with the database's own search path, which a dump turns off.
# Indexes may need functions, such as earthdistance's, that call others without naming their schema.
postgres_load_with_search_path() {
  {
    echo 'begin;'
    postgres_run "$name" pg_restore -f - ${is_trial:+--no-tablespaces} < "$folder/dump" && echo 'commit;' ||
      printf '\\.\nselect the_dump_is_cut;\n'
  } | postgres_keep_search_path | postgres_sql "$name"
}

# Drops the line that turns the search path off, from the head of each database's dump on stdin.
postgres_keep_search_path() {
  sed "/^-- PostgreSQL database dump\$/,/^SELECT pg_catalog.set_config('search_path'/{
    /^SELECT pg_catalog.set_config('search_path'/d
  }"
}

# Prints the rows of the dump and of the server, with a digest of the counts of all tables: CONTAINER FOLDER NAME
look_postgres_rows() (
  container=$1 folder=$2 name=$3
  postgres_run "$name" pg_restore --section=data -f - < "$folder/dump" | postgres_count_rows dump
  postgres_run "$name" pg_dump -w --section=data < /dev/null | postgres_count_rows server
)

# Sums up the SQL dump on stdin: LABEL
# Tables in which TimescaleDB and pg_cron keep their own records change as soon as they're loaded, and don't count.
postgres_count_rows() (
  counts=$(awk '
    table != "" && $0 != "\\." { rows++; next }
    table != "" {
      if (table !~ /^COPY (_timescaledb_(catalog|config|cache|internal\.bgw)|cron\.job_run)/) print rows, table
      table = ""
    }
    /^COPY / { table = $0; rows = 0; sub(/ \(.*/, "", table) }
    /^SELECT pg_catalog.lo_open/ { objects++ }
    /^-- PostgreSQL database dump complete/ { is_whole = 1 }
    END { print 0, objects + 0, "large objects"; exit !is_whole }') ||
    fail "the rows of $name in $container can't be counted in the $1"
  rows=$(printf '%s\n' "$counts" | awk '{ rows += $1 } END { printf "%.0f", rows }')
  digest=$(printf '%s\n' "$counts" | sort | cksum)
  printf '%s\t%s\t%s\n' "$1" "$rows" "${digest%% *}"
)

# ask_postgres DATABASE SQL
ask_postgres() { printf '%s\n' "$2" | postgres_sql "$1"; }
