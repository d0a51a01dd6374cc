c=$1 f=$2 n=$3
u=$(sed -n "s/^[\"']*datastore-endpoint[\"']*: *[\"']*\([^\"' ]*\).*/\1/p" "$c")
l=${u#*://} r=${l##*@} l=${l%@*}
# In an address of PostgreSQL, @ is %40.
plain() {
w=$1 o=
while case $w in *%??*) ;; *) false ;; esac; do
o=$o${w%%\%*} w=${w#*%}
o=$o$(printf %b "\\0$(printf %o "0x${w%"${w#??}"}")") w=${w#??}
done
printf %s "$o$w"
}
case $u in
postgres*)
p=psql; PGPASSWORD=$(plain "${l#*:}"); export PGPASSWORD
q() { psql -qAt -v ON_ERROR_STOP=1 "postgres://${l%%:*}@$r" "$@"; }
is_full() {
[ "$(q -c 'select count(*) > 0 from kine' 2>/dev/null)" = t ] || return 1
[ -z "$n" ] || [ "$(q -c "select count(*) from pg_namespace where nspname = '$n'")" = 1 ]
}
o=-c ;;
mysql*)
p=mysql; command -v $p >/dev/null || p=mariadb
export MYSQL_PWD="${l#*:}"
a=${r#*\(} d=${r##*/}; a=${a%%\)*} d=${d%%\?*}
q() { $p --user="${l%%:*}" --host="${a%:*}" --port="${a##*:}" --skip-column-names "$d" "$@"; }
is_full() {
[ "$(q -e 'select count(*) > 0 from kine' 2>/dev/null)" = 1 ] || return 1
[ -z "$(q -e "show tables like 'kine-loading'")" ] || return 1
[ -z "$n" ] || [ -n "$(q -e "show tables like '$n'")" ]
}
o=-e ;;
*) echo "$c names no PostgreSQL and no MySQL as \`datastore-endpoint\`" >&2; exit 1 ;;
esac
command -v $p >/dev/null || { echo "$p is missing here: install it" >&2; exit 1; }
file() { case $f in *.gz) gzip -dc "$f" ;; *) cat "$f" ;; esac; }
if [ "$0" = full ]; then is_full; exit; fi
if [ "$0" = load ]; then
# A server that was still starting has looked empty.
q $o 'select 1' >/dev/null
if is_full; then exit; fi
# A dump that was cut off loads without an error.
case $f in *.gz) gzip -t "$f" ;; esac
if file | head -c 400 | grep -qE 'PostgreSQL database dump|MySQL dump|MariaDB dump' && ! file | tail -c 400 | grep -qE 'dump complete|Dump completed'; then
echo "$f is cut off: copy it again, or take an older one" >&2; exit 1; fi
fi
case $0-${u%%:*} in
load-postgres*)
# All or nothing.
{ [ -z "$n" ] || printf 'alter schema public rename to "%s";\ncreate schema public;\n' "$n"; file; } | q -1 >/dev/null
;;
back-postgres*) q -1 -c "alter schema public rename to \"undone-$n\"" -c "alter schema \"$n\" rename to public" ;;
load-mysql*)
# What broke off in the middle is loaded again: the dump replaces its table.
[ -z "$n" ] || [ -n "$(q -e "show tables like '$n'")" ] || q -e "rename table kine to \`$n\`"
q -e 'create table if not exists `kine-loading` (id int)'
# The first line stops older clients.
file | sed '1{/enable the sandbox mode/d;}' | q
q -e 'drop table `kine-loading`'
;;
back-mysql*) q -e "rename table kine to \`undone-$n\`, \`$n\` to kine" ;;
esac
[ "$0" != back ] || echo "note: the data that were loaded, and all that was written since, were moved aside to undone-$n in the database"
