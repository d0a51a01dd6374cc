# Database servers of the stack $1, as SERVICE=PLACE: a volume, a folder, or nothing for a volume without a name. One whose place was empty when
# it was started has in it what its image made there, and gets a note until that is gone.
n=/var/lib/runbook-compose p=$1; shift
note() { printf %s "$n/$p.${1%%=*}.new"; }
is_noted() { [ -n "$(find "$(note "$1")" -mtime -7 2>/dev/null)" ]; }
is_empty() {
d=${1#*=}
case $d in
/*) ;;
'') [ -z "$(docker ps -aq --filter "label=com.docker.compose.project=$p" --filter "label=com.docker.compose.service=${1%%=*}")" ]; return ;;
*)
d=$(docker volume inspect --format '{{if .Options}}{{index .Options "o"}} {{index .Options "device"}}{{else}}{{.Driver}} {{.Mountpoint}}{{end}}' "$d" 2>/dev/null) || return 0
# Its folder is empty unless a container uses it: only a folder of this host can be looked at elsewhere.
case $d in 'local /'* | *bind*' /'*) d=/${d#* /} ;; *) return 1 ;; esac ;;
esac
# A server that runs is not new, even without files: Redis writes none until it saves.
[ -z "$(ls -A "$d" 2>/dev/null)" ] &&
[ -z "$(docker ps -q --filter status=running --filter "label=com.docker.compose.project=$p" --filter "label=com.docker.compose.service=${1%%=*}")" ]
}
# For the shells in containers of MariaDB and MySQL: their client, as root, or as the user of the image's own database where root's password is random.
# shellcheck disable=SC2016 # They read it.
login='m=mariadb u=root f=${MARIADB_ROOT_PASSWORD_FILE:-$MYSQL_ROOT_PASSWORD_FILE} MYSQL_PWD=${MARIADB_ROOT_PASSWORD:-$MYSQL_ROOT_PASSWORD}
if [ -z "$MYSQL_PWD$f" ] && [ -n "$MARIADB_RANDOM_ROOT_PASSWORD$MYSQL_RANDOM_ROOT_PASSWORD" ]; then
u=${MARIADB_USER:-$MYSQL_USER} f=${MARIADB_PASSWORD_FILE:-$MYSQL_PASSWORD_FILE} MYSQL_PWD=${MARIADB_PASSWORD:-$MYSQL_PASSWORD}
fi
[ -n "$MYSQL_PWD" ] || [ -z "$f" ] || MYSQL_PWD=$(cat "$f")
command -v $m >/dev/null || m=mysql
export MYSQL_PWD
'
case $0 in
# Services that are new, or still have such a note. If the rest of the stack has containers, too, somebody has started it without us, and the data are
# theirs.
new)
s=$(docker ps -a --filter "label=com.docker.compose.project=$p" --filter label=com.docker.compose.oneoff=False --format '{{.Label "com.docker.compose.service"}}' |
  grep -vxF "$(printf '%s\n' "$@" | sed 's/=.*//')")
for a; do if { [ -z "$s" ] && is_noted "$a"; } || is_empty "$a"; then echo "${a%%=*}"; fi; done ;;
noted) for a; do is_noted "$a" || ! is_empty "$a" || exit 1; done ;;
note) mkdir -p "$n"; for a; do ! is_empty "$a" || : > "$(note "$a")"; done ;;
# Fails while the image of the new server $1 still sets its databases up. For that, the images of PostgreSQL, MariaDB and MySQL start a server that
# nobody reaches over the network, end it, and become the real one. The container can be healthy before that.
is-set-up)
h=$(docker ps --filter "label=com.docker.compose.project=$p" --filter "label=com.docker.compose.service=${1%%=*}" --format '{{.Names}}' | head -n 1)
[ -n "$h" ] || exit 1
# shellcheck disable=SC2016 # The container's shell reads it.
docker exec "$h" sh -c "$login"'p=; read -r p </proc/1/comm
if [ -n "$PG_MAJOR" ]; then
[ -z "$POSTGRES_USER_FILE" ] || POSTGRES_USER=$(cat "$POSTGRES_USER_FILE")
l=$(psql -XAtq -U "${POSTGRES_USER:-postgres}" -d template1 -c "show listen_addresses") || exit 1
[ "$p" = postgres ] || [ -n "$l" ]
elif [ -n "$MARIADB_VERSION$MYSQL_VERSION$MYSQL_MAJOR" ]; then
case $p in
mariadbd|mysqld) a=mariadb-admin; command -v $a >/dev/null || a=mysqladmin; $a ping >/dev/null ;;
*) [ "$($m -u "$u" -Ne "select @@skip_networking")" = 0 ] ;;
esac
fi' >/dev/null ;;
cleared) for a; do [ ! -e "$(note "$a")" ] || exit 1; done ;;
clear)
# $1 is one server, the others are databases, as KIND://CONTAINER/NAME. Only its own count: photos_db_1 is the same container as photos-db-1.
a=$1; shift
[ -e "$(note "$a")" ] || exit 0
h=$(docker ps --filter "label=com.docker.compose.project=$p" --filter "label=com.docker.compose.service=${a%%=*}" --format '{{.Names}}' | head -n 1)
for u; do
c=${u#*://} x=''; case $c in */*) x=${c#*/} c=${c%%/*} ;; esac; c=${c#*@}
[ "$(printf %s "$c" | tr _ -)" = "$(printf %s "$h" | tr _ -)" ] || continue
c=$h
# shellcheck disable=SC2016 # The container's shell reads these.
case $u in
postgres:*) docker exec "$c" sh -ec '[ -z "$POSTGRES_USER_FILE" ] || POSTGRES_USER=$(cat "$POSTGRES_USER_FILE")
q() { psql -XAtq -v ON_ERROR_STOP=1 -U "${POSTGRES_USER:-postgres}" "$@"; }
[ -n "$(q -d template1 -c "select 1 from pg_database where datname = '\''$1'\''")" ] || exit 0
[ "$(q -d "$1" -c "select count(*) from pg_tables where schemaname not in ('\''pg_catalog'\'', '\''information_schema'\'')")" != 0 ] || exit 0
q -d template1 -c "drop database \"$1\" with (force)" || q -d template1 -c "drop database \"$1\""' sh "$x" ;;
mariadb:*) docker exec "$c" sh -ec "$login"'$m -u "$u" -e "drop database if exists \`$1\`"' sh "$x" ;;
esac || exit 1
done
rm -f "$(note "$a")" ;;
esac
