# Loads the dump $2 into the database that the settings $1 name. Its earlier data are kept under the name $3, if there
# is one. $0 is the verb.
settings=$1 dump=$2 aside=$3
url=$(sed -n "s/^[\"']*datastore-endpoint[\"']*: *[\"']*\([^\"' ]*\).*/\1/p" "$settings")
login=${url#*://}
place=${login##*@} login=${login%@*}

# Decodes the password in an address of PostgreSQL, where @ is %40.
decode() {
  rest=$1 decoded=
  while case $rest in *%??*) ;; *) false ;; esac; do
    decoded=$decoded${rest%%\%*} rest=${rest#*%}
    decoded=$decoded$(printf %b "\\0$(printf %o "0x${rest%"${rest#??}"}")") rest=${rest#??}
  done
  printf %s "$decoded$rest"
}

# Succeeds if a query gives a value other than 0. Ends the script if it fails, since that isn't an empty database.
holds() {
  answer=$(client "$statement" "$1") || exit 2
  [ -n "$answer" ] && [ "$answer" != 0 ]
}

case $url in
  postgres*)
    kind=postgres program=psql statement=-c
    PGPASSWORD=$(decode "${login#*:}")
    export PGPASSWORD
    client() { psql -qAt -v ON_ERROR_STOP=1 "postgres://${login%%:*}@$place" "$@"; }
    is_loaded() {
      [ -z "$aside" ] || holds "select count(*) from pg_namespace where nspname = '$aside'" || return 1
      holds "select to_regclass('kine')" && holds 'select count(*) from kine'
    } ;;
  mysql*)
    kind=mysql program=mysql statement=-e
    command -v mysql > /dev/null || program=mariadb
    export MYSQL_PWD="${login#*:}"
    # The place has the form tcp(HOST:PORT)/NAME?OPTIONS.
    address=${place#*\(} name=${place##*/}
    address=${address%%\)*} name=${name%%\?*}
    client() {
      $program --user="${login%%:*}" --host="${address%:*}" --port="${address##*:}" --skip-column-names "$name" "$@"
    }
    has_table() { holds "show tables like '$1'"; }
    is_loaded() {
      [ -z "$aside" ] || has_table "$aside" || return 1
      ! has_table kine-loading && has_table kine && holds 'select count(*) from kine'
    } ;;
  *) echo "$settings names no PostgreSQL and no MySQL as \`datastore-endpoint\`" >&2; exit 1 ;;
esac
command -v $program > /dev/null || { echo "$program is missing here: install it" >&2; exit 1; }

content() {
  case $dump in *.gz) gzip -dc "$dump" ;; *) cat "$dump" ;; esac
}

if [ "$0" = full ]; then is_loaded; exit; fi
if [ "$0" = load ]; then
  # The database may still have been starting at the first look.
  if is_loaded; then exit; fi
  # A dump that is missing or cut off would load without an error.
  content > /dev/null
  if content | head -c 400 | grep -qE 'PostgreSQL database dump|MySQL dump|MariaDB dump' &&
    ! content | tail -c 400 | grep -qE 'dump complete|Dump completed'; then
    echo "$dump is cut off: copy it again, or take an older one" >&2
    exit 1
  fi
fi

case $0-$kind in
  load-postgres)
    {
      [ -z "$aside" ] || printf 'alter schema public rename to "%s";\ncreate schema public;\n' "$aside"
      content
    } | client --single-transaction > /dev/null ;;
  back-postgres)
    client --single-transaction -c "alter schema public rename to \"undone-$aside\"" \
      -c "alter schema \"$aside\" rename to public" ;;
  load-mysql)
    # An interrupted load is repeated, since the dump replaces its table.
    [ -z "$aside" ] || has_table "$aside" || client -e "rename table kine to \`$aside\`"
    client -e "create table if not exists \`kine-loading\` (id int)"
    # The first line stops older clients.
    content | sed '1{/enable the sandbox mode/d;}' | client
    client -e "drop table \`kine-loading\`" ;;
  back-mysql) client -e "rename table kine to \`undone-$aside\`, \`$aside\` to kine" ;;
esac
[ "$0" != back ] || echo "note: the loaded data, and all that was written since, were moved aside to undone-$aside"
