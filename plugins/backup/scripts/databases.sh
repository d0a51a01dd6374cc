# Databases: each is asked by its own programs, where it is: in its container $c, or here.
# shellcheck disable=SC2034,SC2154 # Variables are shared with the scripts beside it.
# Splits KIND://USER@CONTAINER:PORT/NAME into $k, $u, $c, $p and $x.
url() {
k=${1%%://*} c=${1#*://} x='' u='' p=''
case $c in */*) x=${c#*/} c=${c%%/*} ;; esac
case $c in *@*) u=${c%%@*} c=${c#*@} ;; esac
case $c in *:*) p=${c##*:} c=${c%%:*} ;; esac
[ "$k" != mysql ] || k=mariadb
}
# What goes before a program there: the database's own user, and the passwords that its container knows.
as='k=$0 u=$1 p=$2; shift 2
[ -z "$p" ] || export PGPORT="$p" MYSQL_TCP_PORT="$p"
export REDIS_PORT="${p:-6379}"
case $k in
postgres)
[ -z "$POSTGRES_USER_FILE" ] || POSTGRES_USER=$(cat "$POSTGRES_USER_FILE")
u=${u:-${POSTGRES_USER:-postgres}}; export PGUSER="$u"
if [ -z "$PGPASSWORD$PGHOST" ] && [ "$(id -u)" = 0 ] && id "$u" >/dev/null 2>&1 && command -v runuser >/dev/null; then exec runuser -u "$u" -- "$@"; fi ;;
mariadb)
w=$1 f=${MARIADB_ROOT_PASSWORD_FILE:-$MYSQL_ROOT_PASSWORD_FILE}; shift
command -v "$w" >/dev/null || case $w in mariadb) w=mysql ;; *) w=mysqldump ;; esac
if [ -z "$u" ]; then
u=root MYSQL_PWD=${MYSQL_PWD:-${MARIADB_ROOT_PASSWORD:-$MYSQL_ROOT_PASSWORD}}
# Nobody knows a random one. The user that the image made with its database may do all there.
if [ -z "$MYSQL_PWD$f" ] && [ -n "$MARIADB_RANDOM_ROOT_PASSWORD$MYSQL_RANDOM_ROOT_PASSWORD" ]; then
u=${MARIADB_USER:-$MYSQL_USER} f=${MARIADB_PASSWORD_FILE:-$MYSQL_PASSWORD_FILE} MYSQL_PWD=${MARIADB_PASSWORD:-$MYSQL_PASSWORD}
fi
[ -n "$MYSQL_PWD" ] || [ -z "$f" ] || MYSQL_PWD=$(cat "$f")
fi
if [ -n "$MYSQL_PWD" ]; then export MYSQL_PWD; else unset MYSQL_PWD; fi
set -- "$w" -u "$u" ${p:+--protocol=tcp} "$@" ;;
redis)
# Valkey has links for the names of Redis, or only its own names.
w=redis; command -v redis-cli >/dev/null || w=valkey
case $(readlink -f "$(command -v redis-cli)" 2>/dev/null) in *valkey*) w=valkey ;; esac
export REDIS="$w"
if [ -z "$REDISCLI_AUTH" ] && [ "$("$REDIS-cli" -p "$REDIS_PORT" ping </dev/null 2>/dev/null)" != PONG ]; then
w=$REQUIREPASS
# A shell has expanded this word when the container started, and does it again here.
[ -n "$w" ] || [ -z "$REQUIREPASS_WORD" ] || eval "w=$REQUIREPASS_WORD"
w=${w:-${REDIS_PASSWORD:-$VALKEY_PASSWORD}} f=${REDIS_PASSWORD_FILE:-$VALKEY_PASSWORD_FILE}
[ -n "$w" ] || [ ! -r "$f" ] || w=$(cat "$f")
[ -n "$w" ] || w=$(printf "%s\n" "$REDIS_ARGS $VALKEY_EXTRA_FLAGS" | sed -n "s/.*--requirepass  *\([^ ]*\).*/\1/p")
[ -n "$w" ] || w=$(sed -n "s/^requirepass  *//p" /etc/redis/redis.conf /etc/valkey/valkey.conf "$REDIS_CONF" 2>/dev/null | tail -n 1 | tr -d "\"")
[ -z "$w" ] || export REDISCLI_AUTH="$w"
fi ;;
esac
exec "$@"'
# Prints the word behind --requirepass, with its quotes, if the arguments on stdin are those of a shell.
password_word() (
  arguments=$(cat)
  printf '%s\n' "$arguments" | grep -qxE -e '-[a-z]*c' || exit 0
  substitution='\$\([^)]*\)'
  word="(\"($substitution|[^\"\\\\]|\\\\.)*\"|'[^']*'|$substitution|\`[^\`]*\`|\\\\.|[^ ;&|<>()\"'\\\\])+"
  printf '%s\n' "$arguments" | grep -oE -e "--requirepass +$word" | sed -n '$s/^--requirepass  *//p'
)
at() {
if [ -z "$c" ]; then (cd / && exec sh -c "$as" "$k" "$u" "$p" "$@"); return; fi
# Redis gets its password as an argument, in the command line of a shell, or in a file that is an argument.
REQUIREPASS='' REQUIREPASS_WORD='' REDIS_CONF=''
if [ "$k" = redis ]; then
w=$("$e" inspect -f '{{range .Args}}{{println .}}{{end}}' "$c" </dev/null) || return 1
REQUIREPASS=$(printf '%s\n' "$w" | sed -n '/^--requirepass$/{n;p;}') REDIS_CONF=$(printf '%s\n' "$w" | sed -n '/^\/.*\.conf$/{p;q;}')
REQUIREPASS_WORD=$(printf '%s\n' "$w" | password_word)
fi
export REQUIREPASS REQUIREPASS_WORD REDIS_CONF
"$e" exec -i ${PGPASSWORD:+-ePGPASSWORD} ${MYSQL_PWD:+-eMYSQL_PWD} ${REDISCLI_AUTH:+-eREDISCLI_AUTH} ${REQUIREPASS:+-eREQUIREPASS} \
${REQUIREPASS_WORD:+-eREQUIREPASS_WORD} ${REDIS_CONF:+-eREDIS_CONF} "$c" sh -c "$as" "$k" "$u" "$p" "$@"
}
# Each kind has four functions: _dump into the folder $1; _there says how much is in it now, `none` where there is none;
# _fill loads the folder $1 into the database $2, which is new; _inside counts what is in $1.

ask() { at psql -XAtq -F "$tab" -v ON_ERROR_STOP=1 -d "$1" -c "$2" </dev/null; }
# What `alter database ... set` and `grant ... on database` made: such as the search path, without which Immich finds no vectors. A dump lacks it. Each
# line has the two halves around the database's name.
settings="select case when setrole = 0 then 'alter database' else format('alter role %I in database', pg_get_userbyid(setrole)) end,
format('set %s to %s', k, case when v <> '' and k in ('search_path', 'temp_tablespaces', 'local_preload_libraries', 'session_preload_libraries') then v else quote_literal(v) end)
from (select setrole, split_part(c, '=', 1) as k, substr(c, strpos(c, '=') + 1) as v from pg_db_role_setting, unnest(setconfig) as c
where setdatabase = (select oid from pg_database where datname = current_database())) as s
union all select 'revoke all on database', 'from public' from pg_database where datname = current_database() and datacl is not null
union all select format('grant %s on database', privilege_type), 'to ' || case when grantee = 0 then 'public' else quote_ident(pg_get_userbyid(grantee)) end
from pg_database, aclexplode(datacl) where datname = current_database()"
# The clause of `create database` that says who sorts. Its columns differ between versions, and JSON has null for those that are missing.
provider="select case d->>'datlocprovider'
  when 'i' then format('locale_provider icu icu_locale %L', coalesce(d->>'datlocale', d->>'daticulocale'))
    || coalesce(' icu_rules ' || quote_literal(d->>'daticurules'), '')
  when 'b' then format('locale_provider builtin builtin_locale %L', d->>'datlocale')
  when 'c' then 'locale_provider libc' end
from (select to_json(pg_database) as d from pg_database where datname = current_database()) as databases"
tables="from pg_tables where schemaname not in ('pg_catalog', 'information_schema')"
# Whether the dump in the folder $1 needs TimescaleDB. Its program is only asked where the text is there, which may also be a row's.
timescale() {
head -c 1000000 "$1/dump" | tr '\0' '\n' | LC_ALL=C grep 'CREATE EXTENSION IF NOT EXISTS timescaledb WITH SCHEMA public' >/dev/null &&
at pg_restore -l < "$1/dump" 2>/dev/null | grep ' EXTENSION - timescaledb *$' >/dev/null
}
postgres_dump() {
at pg_dump -Fc -Z0 -d "$x" </dev/null > "$1/dump"
# It is read to its end: a list of what is in it also comes from one that was cut off.
at pg_restore -f /dev/null < "$1/dump"
ask "$x" "select pg_get_userbyid(datdba), pg_encoding_to_char(encoding), datcollate, datctype from pg_database where datname = current_database()" > "$1/about"
ask "$x" "$provider" > "$1/locale"
ask "$x" "$settings" > "$1/settings"
! timescale "$1" || ask "$x" "select extversion from pg_extension where extname = 'timescaledb'" > "$1/timescaledb"
at pg_dumpall --globals-only </dev/null > "$1/roles.sql" || at pg_dumpall --globals-only --no-role-passwords </dev/null > "$1/roles.sql"
}
postgres_there() {
w=$(ask template1 "select 1 from pg_database where datname = '$x'") || return 1
if [ -n "$w" ]; then ask "$x" "select count(*) $tables"; else echo none; fi
}
# Creates the database $2 as the folder $1 describes it; for a trial ($3), without its owner.
# A locale of the system that is not here is left out, with a warning. Older backups don't name the provider.
postgres_create() (
  IFS="$tab" read -r owner encoding collate ctype < "$1/about"
  [ -z "$3" ] || owner=
  clause=$(cat "$1/locale" 2>/dev/null) || :
  with() {
    if [ -z "$clause" ]; then
      at createdb -T template0 -E "$encoding" ${owner:+"--owner=$owner"} ${2:+"--lc-collate=$2" "--lc-ctype=$3"} "$1" </dev/null
    else
      printf '%s\n' "create database :\"name\" template template0 encoding :'encoding' ${owner:+owner :\"owner\"}" \
        "${2:+lc_collate :'collate' lc_ctype :'ctype'} $clause" |
        at psql -Xq -v ON_ERROR_STOP=1 -d template1 -v "name=$1" -v "encoding=$encoding" -v "owner=$owner" -v "collate=$2" -v "ctype=$3"
    fi
  }
  # Servers before version 15 only have libc, and don't know the clause.
  [ "$clause" != 'locale_provider libc' ] || [ "$(ask template1 'show server_version_num')" -ge 150000 ] || clause=
  if with "$2" "$collate" "$ctype"; then exit 0; fi
  with "$2" '' '' || exit 1
  [ -n "$3" ] || echo "warning: the database $x has the server's default locale now, since $collate is missing there"
)
postgres_fill() {
if [ -z "$3" ]; then
# Roles that are here keep their passwords.
ask template1 'select rolname from pg_roles' > "$s/roles"
ROLES="$s/roles" awk 'BEGIN { while ((getline r < ENVIRON["ROLES"]) > 0) known[r] }
/^(CREATE|ALTER) ROLE / { r = $3; gsub(/[";]/, "", r); if (r in known) next } { print }' "$1/roles.sql" | at psql -Xq -d template1 >/dev/null
rm -f "$s/roles"
fi
at dropdb --if-exists "$2" </dev/null 2>/dev/null
postgres_create "$1" "$2" "$3"
[ ! -e "$1/settings" ] || NAME=$2 awk -F "$tab" '{ print $1 " \"" ENVIRON["NAME"] "\" " $2 ";" }' "$1/settings" | at psql -Xq -d template1 >/dev/null
# TimescaleDB only takes its tables between two calls, and in the version that dumped them.
w=
if timescale "$1"; then
[ ! -e "$1/timescaledb" ] || w=" version '$(cat "$1/timescaledb")'"
ask "$2" "create extension timescaledb schema public$w"
ask "$2" 'select public.timescaledb_pre_restore()' >/dev/null
w=yes
fi
# Some functions don't say in which schema the others are that they use, such as earthdistance's, and indexes need them. They're only found by the
# database's own search path, which a dump turns off. What else is wrong is said the second time.
if ! at pg_restore --exit-on-error -1 ${3:+-O} ${3:+-x} -d "$2" < "$1/dump" 2>/dev/null; then
{ at pg_restore -f - ${3:+-O} ${3:+-x} < "$1/dump" || printf '\\.\nselect the_dump_was_cut_off;\n'; } |
LC_ALL=C sed "1,/^SELECT pg_catalog.set_config('search_path'/{/^SELECT pg_catalog.set_config('search_path'/d;}" |
at psql -Xq -v ON_ERROR_STOP=1 -1 -d "$2" -f - >/dev/null
fi
[ -z "$w" ] || ask "$2" 'select public.timescaledb_post_restore()' >/dev/null
# Not vacuumdb, which turns the search path off. The server also does it by itself, later.
at psql -Xq -d "$2" -c analyze </dev/null >/dev/null || :
}
postgres_gone() { at dropdb --if-exists runbook_trial </dev/null 2>/dev/null; }
postgres_inside() {
postgres_fill "$1" runbook_trial trial
ask runbook_trial "select count(*) || ' tables with ' || coalesce(sum((xpath('/row/n/text()', query_to_xml(format('select count(*) as n from %I.%I', schemaname, tablename), false, true, '')))[1]::text::bigint), 0) || ' rows, loaded' $tables"
}

mariadb_dump() {
# MySQL would add a line about its own transactions, which no other server takes.
at mariadb-dump --single-transaction --quick --routines --events --triggers --hex-blob --no-tablespaces --max-allowed-packet=1G \
--loose-set-gtid-purged=OFF "$x" </dev/null > "$1/dump"
mariadb_whole "$1"
at mariadb -NBe "select default_character_set_name, default_collation_name from information_schema.schemata where schema_name = '$x'" </dev/null > "$1/about"
at mariadb-dump --system=users </dev/null > "$1/users.sql" 2>/dev/null || mysql_users > "$1/users.sql" 2>/dev/null || rm -f "$1/users.sql"
}
# MySQL has no such option. Its passwords are bytes, and only newer versions write them as text.
mysql_users() {
w=$(at mariadb -NBre "select concat('show create user ', quote(user), '@', quote(host), '; show grants for ', quote(user), '@', quote(host), ';') from mysql.user where user not in ('', 'root') and user not like 'mysql.%'" </dev/null) || return 1
printf '%s\n' '/*!80017 set print_identified_with_as_hex = 1 */;' "$w" | at mariadb --force -NBr | sed 's/$/;/'
}
mariadb_whole() { tail -n 1 "$1/dump" | grep -q '^-- Dump completed' || die "the dump of $x was cut off"; }
mariadb_there() {
at mariadb -NBe "select if(count(*) = 0, 'none', (select count(*) from information_schema.tables where table_schema = '$x')) from information_schema.schemata where schema_name = '$x'" </dev/null
}
mariadb_fill() {
mariadb_whole "$1"
IFS="$tab" read -r a b < "$1/about"
at mariadb -e "drop database if exists \`$2\`; create database \`$2\` character set $a collate $b" </dev/null
# As text, a file in a row is twice as long, and may be longer than the server usually takes.
w=$(at mariadb -NBe 'select @@global.max_allowed_packet; set global max_allowed_packet = 1073741824' </dev/null 2>/dev/null) || w=
# The first line stops older clients.
i=0; sed '1{/enable the sandbox mode/d;}' "$1/dump" | at mariadb --max-allowed-packet=1G "$2" || i=1
[ -z "$w" ] || at mariadb -e "set global max_allowed_packet = $w" </dev/null
[ $i = 0 ] || return 1
# Users that are here stay as they are.
[ -n "$3" ] || [ ! -e "$1/users.sql" ] || sed '1{/enable the sandbox mode/d;}' "$1/users.sql" | at mariadb --force >/dev/null 2>&1 || :
}
mariadb_inside() {
if ! at mariadb -e 'create database if not exists runbook_trial' </dev/null >/dev/null 2>&1; then
mariadb_whole "$1"; echo 'not loaded: it takes the password of root'; return
fi
mariadb_fill "$1" runbook_trial trial
w=$(at mariadb -NBe "select concat('select count(*) from \`runbook_trial\`.\`', table_name, '\`;') from information_schema.tables where table_schema = 'runbook_trial' and table_type = 'BASE TABLE'" </dev/null)
printf '%s\n' "$w" | at mariadb -NB | awk '{ n += $1 } END { printf "%d tables with %.0f rows, loaded\n", NR, n }'
}
mariadb_gone() {
w=$(at mariadb -NBe "show databases like 'runbook_trial'" </dev/null) || return 1
[ -z "$w" ] || at mariadb -e 'drop database runbook_trial' </dev/null
}

redis_dump() {
at sh -ec 'f=$(mktemp); trap "rm -f $f" EXIT
for w in "$REDIS-cli -p $REDIS_PORT --rdb" "$REDIS-check-rdb"; do o=$($w "$f" 2>&1) || { echo "$o" >&2; exit 1; }; done
cat "$f"' </dev/null > "$1/dump"
[ -s "$1/dump" ]
}
redis_there() {
w=$(at sh -c '"$REDIS-cli" -p "$REDIS_PORT" info keyspace' </dev/null)
case $w in '# Keyspace'*) ;; *) echo "redis: $w" >&2; return 1 ;; esac
printf '%s\n' "$w" | awk -F '[=,]' '/^db/ { keys += $2 } END { if (keys) printf "%.0f\n", keys; else print "none" }'
}
redis_inside() {
at sh -ec 'f=$(mktemp); trap "rm -f $f" EXIT; cat > "$f"; "$REDIS-check-rdb" "$f"' < "$1/dump" | sed -n 's/^\[info\] \([0-9]* keys\) read/\1 read/p'
}
# The server takes the data over from another one that has loaded them: so nothing depends on where and how it keeps its files.
redis_fill() {
at sh -ec 'f=$(mktemp -d); p=17379 s=; cat > "$f/dump.rdb"
l() { "$REDIS-cli" -p "$REDIS_PORT" "$@"; }
q() { (unset REDISCLI_AUTH; "$REDIS-cli" -p $p "$@" 2>/dev/null) }
# Redis 8 comes with modules, and data of theirs can only be loaded with them. Those that are built in, such as Lua in Valkey, are no files.
m=$(l module list | sed -n "/^path$/{n;p;}" | while read -r a; do [ ! -f "$a" ] || echo "--loadmodule $a"; done)
# Keys that expire can be gone a moment later, so only the others are counted, in all databases.
lasting() { "$@" info keyspace | sed -n "s/^db[0-9]*:keys=\([0-9]*\),expires=\([0-9]*\).*/\1 \2/p" | { n=0; while read -r a b; do n=$((n+a-b)); done; echo $n; }; }
d=$(l config get databases | sed -n "2{/^[0-9][0-9]*$/p;}")
trap "l replicaof no one >/dev/null; [ -z \"\$s\" ] || kill \$s; rm -rf $f" EXIT
i=0
# Until it is this one that answers: somebody else may have the port.
until [ "$(q config get dir | tail -n 1)" = "$f" ] && [ "$(q ping)" = PONG ]; do
if [ -z "$s" ] || ! kill -0 $s 2>/dev/null; then
p=$((p+1)); [ $p -lt 17390 ] || { tail -n 3 "$f/log" >&2; exit 1; }
"$REDIS-server" --port $p --bind 127.0.0.1 --dir "$f" --dbfilename dump.rdb --save "" --appendonly no --databases "${d:-16}" $m > "$f/log" 2>&1 & s=$!
fi
i=$((i+1)); [ $i -lt 3600 ] || { echo "the dump cannot be loaded" >&2; exit 1; }
sleep 1
done
w=$(lasting q)
r=$(l replicaof 127.0.0.1 $p); [ "$r" = OK ] || { echo "$r" >&2; exit 1; }
i=0; until l info replication | grep -q "^master_link_status:up"; do i=$((i+1)); [ $i -lt 3600 ] || { echo "the server does not take the data over" >&2; exit 1; }; sleep 1; done
r=$(lasting l); [ "$r" = "$w" ] || { echo "$r of $w keys arrived" >&2; exit 1; }' < "$1/dump"
}
redis_gone() { :; }

# $x is a path here, or below the volume $c.
sqlite_file() {
f=/$x
[ -z "$c" ] || { mounted "$c" || die "there is no volume $c here"; f=$m/$x; }
c=''
}
sqlite() {
if command -v sqlite3 >/dev/null; then sqlite3 -readonly -cmd '.timeout 60000' "$@"; else
command -v python3 >/dev/null || die "this host has no sqlite3: install the package sqlite3"
python3 -c 'import sqlite3, sys
d = sqlite3.connect("file:" + sys.argv[1].replace("%", "%25").replace("?", "%3f").replace("#", "%23") + "?mode=ro", uri=True, timeout=60)
if sys.argv[-1].startswith(".backup"):
    d.backup(sqlite3.connect("dump"))
else:
    print("\n".join(str(row[0]) for row in d.execute(sys.argv[-1])))' "$@"; fi
}
sqlite_dump() {
sqlite_file
[ -s "$f" ] || die "there is no database $f here"
# From another process: a program that copies its own open database loses its locks.
# With a log beside it, it's read in one go: the program would begin anew after each change, and never end while somebody writes.
w='select 1'; [ "$(sqlite "$f" 'pragma journal_mode')" != wal ] || w='begin; select count(*) from sqlite_master'
(cd "$1" && sqlite "$f" "$w" '.backup dump' >/dev/null)
sqlite_whole "$1/dump"
rm -f "$1/dump-wal" "$1/dump-shm"
stat -c '%u:%g %a' "$f" > "$1/about"
}
sqlite_whole() {
# Where a program sorts or searches in a way of its own, such as Plex, nobody else can check that. All of it is copied nonetheless.
w=$(sqlite "$1" 'pragma integrity_check' 2>&1) || case $w in
*'no such collation'* | *'unknown tokenizer'* | *'no such module'* | *'no such function'*) return 0 ;;
*) die "this database can't be read: $w" ;;
esac
printf '%s\n' "$w" | grep -qx ok || die "this database is damaged: $w"
}
sqlite_there() {
f=/$x
if [ -n "$c" ]; then
w=$("$e" volume inspect -f '{{if .Options}}options{{end}}|{{.Mountpoint}}' "$c" 2>/dev/null) || { echo none; return; }
case $w in options*) echo 1; return ;; esac # Only a container would see it.
f=${w#|}/$x
fi
if [ -s "$f" ]; then echo 1; else echo none; fi
}
sqlite_inside() {
sqlite_whole "$1/dump"
w=$(sqlite "$1/dump" "select 'select count(*) from \"' || replace(name, '\"', '\"\"') || '\" not indexed;' from sqlite_master where type = 'table' and name not like 'sqlite_%'")
printf '%s\n' "$w" | while read -r a; do [ -z "$a" ] || sqlite "$1/dump" "$a" 2>/dev/null || :; done | awk '{ n += $1 } END { printf "%d tables with %.0f rows\n", NR, n }'
}
sqlite_gone() { :; }
