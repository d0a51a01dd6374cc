# shellcheck shell=sh disable=SC2154,SC2016
my() {
  docker exec -i "$c" sh -c 'file=${MARIADB_ROOT_PASSWORD_FILE:-$MYSQL_ROOT_PASSWORD_FILE}
    password=${MARIADB_ROOT_PASSWORD:-$MYSQL_ROOT_PASSWORD}
    export MYSQL_PWD="${password:-$(cat $file < /dev/null)}"
    exec "$(command -v mariadb || command -v mysql)" -u root --binary-mode "$@"' sh "$@"
}
is_up() { echo 'select @@skip_networking + 0' | my -N | grep -qx 0; }
# load_mysql FOLDER: loads databases and users. Users that exist already keep their passwords.
load_mysql() {
  await is_up
  echo 'set global max_allowed_packet = 1073741824' | my
  for dump in "$1"/*/dump; do
    [ -e "$dump" ] || continue
    name=$(sed -n '/^-- Host: .*Database: /{s///p;q;}' "$dump")
    read -r charset collation < "${dump%/*}"/about
    printf 'drop database if exists `%s`; create database `%s` character set %s collate %s' \
      "$name" "$name" "$charset" "$collation" | my
    sed '1{/sandbox mode/d;}' "$dump" | my --max-allowed-packet=1G --database="$name" || return
  done
  grep -v '.healthcheck.@' "$1"/server/users.sql | my --force || :
}
