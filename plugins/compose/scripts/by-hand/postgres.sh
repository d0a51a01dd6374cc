# shellcheck shell=sh disable=SC2154,SC2016
pg() {
  docker exec -i "$c" sh -c 'user=$POSTGRES_USER$(cat $POSTGRES_USER_FILE < /dev/null)
    export PGUSER="${user:-postgres}" PGPASSWORD="$POSTGRES_PASSWORD"; exec "$@"' sh "$@"
}
# load_postgres FOLDER: loads roles, databases and settings. Roles that exist already are no error.
load_postgres() {
  await docker exec "$c" pg_isready -h 127.0.0.1
  pg psql -q template1 < "$1"/server/roles.sql
  for dump in "$1"/*/dump; do
    case $dump in */template1-*/dump) options= ;; *) options='--create --clean --if-exists' ;; esac
    # shellcheck disable=SC2086
    { pg pg_restore $options -f - < "$dump" || echo 'the dump is damaged;'; } |
      sed "/^SELECT pg_catalog.set_config('search_path'/d" |
      pg psql -q -v ON_ERROR_STOP=1 template1 || return
  done
  pg sh -c 'tar -xf - -C "$PGDATA"' < "$1"/server/config.tar
  docker restart -t 60 "$c" && await docker exec "$c" pg_isready -h 127.0.0.1
}
