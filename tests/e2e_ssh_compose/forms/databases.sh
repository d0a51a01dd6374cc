# shellcheck shell=sh
# shellcheck disable=SC2154 # The functions of helpers.sh set `marker`.
# Forms of databases.

# Dockge mounts the folder of all stacks, and with it the files of a running PostgreSQL.
form_dockge() {
  stack "${NAME}z" << F
services:
  db: { $(postgres_settings app), network_mode: none, volumes: ["./db:/var/lib/postgresql"] }
F
  mkdir -m 755 db
  up
  stack "${NAME}a" << F
services:
  app: { $APP, volumes: ["$BASE:/opt/stacks", "./data:/data"] }
F
  up
  mark "${NAME}a-app-1" /data /opt/stacks
  mark_postgres "${NAME}z-db-1" app
}

# The application of another stack ends unless its table is there when it starts. The server has been tuned by hand.
form_shared_postgres() {
  db=${NAME}z-db-1
  docker network create "${NAME}net"
  stack "${NAME}z" << F
services:
  db: { $(postgres_settings app), networks: [${NAME}net], volumes: ["db:/var/lib/postgresql"] }
networks:
  ${NAME}net: { external: true }
volumes:
  db:
F
  up
  mark_postgres "$db" app
  tune_postgres "$db"
  stack "${NAME}a" << F
services:
  app:
    image: $REGISTRY/client:1
    networks: [${NAME}net]
    environment: { PGHOST: db, PGUSER: app, PGPASSWORD: hush-changed }
    command: [sh, -c, "trap exit TERM; psql -Atc 'table markers' > /tmp/seen || exit; sleep 100000 & wait"]
networks:
  ${NAME}net: { external: true }
F
  up
  await inside "${NAME}a-app-1" test -s /tmp/seen
  fact "$marker" inside "${NAME}a-app-1" cat /tmp/seen
}

# tune_postgres CONTAINER: changes all that a dump of one database doesn't have.
tune_postgres() {
  sql "$1" app "create database sorted template template0 locale_provider icu icu_locale 'de'"
  sql "$1" sorted "create table words (word text); insert into words values ('Zebra'), ('Äpfel'), ('apfel')"
  fact 'apfel Äpfel Zebra' sql "$1" sorted "select string_agg(word, ' ' order by word) from words"
  sql "$1" app "create role ann login password 'hush-ann'; alter role app password 'hush-changed'"
  sql "$1" app 'create database "not used yet" owner ann'
  fact ann inside "$1" env PGPASSWORD=hush-ann psql -h db -U ann -d 'not used yet' -Atc 'select current_user'
  sql "$1" app "alter system set work_mem = '77MB'"
  inside "$1" sh -c "echo 'host all ann 10.77.0.0/16 reject' >> \$PGDATA/pg_hba.conf"
  sql "$1" app 'select pg_reload_conf()'
  fact 77MB sql "$1" app 'show work_mem'
  fact reject sql "$1" app "select auth_method from pg_hba_file_rules where address = '10.77.0.0'"
}

form_must_be_stopped() {
  stack << F
services:
  db: { image: $REGISTRY/mongo:8, network_mode: none, volumes: ["db:/data/db"] }
  app: { $APP, volumes: ["./data:/data"] }
volumes:
  db:
F
  up
  mark "$NAME-db-1" /data/db
  mark "$NAME-app-1" /data
}

form_sqlite() {
  stack << F
services:
  app: { $APP, volumes: ["./data:/data"] }
F
  mkdir data
  up
  for file in 'bücher.db' 'bächer.db' "ann's \"notes\" *.sqlite3" 'no extension'; do
    mark_sqlite "$NAME-app-1" "/data/$file" "data/$file"
  done
  mark "$NAME-app-1" /data
}

# Redis has its default settings, with which it writes no file when it starts. Database 0 stays empty.
form_default_redis() {
  stack << F
services:
  cache: { image: $REGISTRY/redis:7, network_mode: none, volumes: ["cache:/data"] }
volumes:
  cache:
F
  up
  mark_redis "$NAME-cache-1" -n 1
  mark_redis "$NAME-cache-1" -n 15
}

# Only a shell knows Valkey's password. Redis has its own in a file that lies in its data folder.
form_redis_with_passwords() {
  stack << F
services:
  valkey:
    image: $REGISTRY/valkey:9
    network_mode: none
    environment: { PW: hush-valkey }
    command: [sh, -c, 'exec valkey-server --appendonly yes --requirepass "\$\$PW"']
    volumes: ["valkey:/data"]
  redis:
    image: $REGISTRY/redis:7
    network_mode: none
    command: redis-server /etc/redis.conf
    volumes: ["./redis:/data", "./redis/redis.conf:/etc/redis.conf"]
volumes:
  valkey:
F
  mkdir redis
  echo 'requirepass hush-redis' > redis/redis.conf
  up
  for number in 0 3; do
    mark_redis "$NAME-valkey-1" --no-auth-warning -a hush-valkey -n "$number"
  done
  mark_redis "$NAME-redis-1" --no-auth-warning -a hush-redis
  same inside "$NAME-redis-1" md5sum /etc/redis.conf
}
