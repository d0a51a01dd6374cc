# shellcheck shell=sh
# Stacks in the shape of well-known applications.

form_immich() {
  stack << F
services:
  server:
    image: $REGISTRY/busy:1
    extends: { file: hwaccel.yml, service: cpu }
    env_file: [.env]
    volumes: ["\${UPLOAD_LOCATION}:/data", "/etc/localtime:/etc/localtime:ro", "models:/cache"]
    depends_on: [redis, database]
    restart: always
  redis:
    image: $REGISTRY/valkey:9
    healthcheck: { test: redis-cli ping || exit 1, interval: 2s, retries: 300 }
  database:
    container_name: immich_postgres
    image: $REGISTRY/postgres:18
    environment: { POSTGRES_USER: app, POSTGRES_DB: immich, POSTGRES_PASSWORD: "\${DB_PASSWORD}" }
    volumes: ["\${DB_DATA_LOCATION}:/var/lib/postgresql"]
    shm_size: 128mb
volumes:
  models:
F
  echo 'services: { cpu: {} }' > hwaccel.yml
  printf '%s\n' UPLOAD_LOCATION=./library DB_DATA_LOCATION=./postgres DB_PASSWORD=hush-immich > .env
  mkdir -m 755 postgres
  up
  mark immich-server-1 /data /cache
  mark_redis immich-redis-1
  mark_postgres immich_postgres immich
  fact reached inside immich-server-1 sh -c 'nc database 5432 -e true && echo reached'
}

form_paperless() {
  stack << F
services:
  broker: { image: $REGISTRY/redis:7, volumes: ["redisdata:/data"] }
  db: { $(postgres_settings paperless), volumes: ["pgdata:/var/lib/postgresql"] }
  webserver:
    image: $REGISTRY/busy:1
    env_file: docker-compose.env
    depends_on: [db, broker]
    volumes: ["media:/media", "./consume:/consume"]
volumes: { media: {}, pgdata: {}, redisdata: {} }
F
  echo PAPERLESS_SECRET_KEY=hush-paperless > docker-compose.env
  up
  mark paperless-webserver-1 /media /consume
  mark_redis paperless-broker-1
  mark_postgres paperless-db-1 paperless
  fact hush-paperless variable paperless-webserver-1 PAPERLESS_SECRET_KEY
}

# Asks Nextcloud's MySQL over the stack's network, as the application does.
nextcloud_sql() { inside nextcloud-db-1 env MYSQL_PWD=hush-ann mysql -h db -u ann -NB nextcloud -e "$1"; }

form_nextcloud() {
  stack << F
x-app: &app { image: $REGISTRY/busy:1, volumes: ["html:/var/www/html"], depends_on: [db, redis] }
services:
  db:
    image: $REGISTRY/mysql:9
    environment:
      { MYSQL_ROOT_PASSWORD: hush-root, MYSQL_DATABASE: nextcloud, MYSQL_USER: ann, MYSQL_PASSWORD: hush-ann }
    volumes: ["db:/var/lib/mysql"]
  redis:
    image: $REGISTRY/valkey:9
    command: valkey-server --appendonly yes --requirepass hush-valkey
    volumes: ["redis:/data"]
  app: *app
  cron: *app
volumes: { db: {}, redis: {}, html: {} }
F
  up
  mark nextcloud-app-1 /var/www/html
  fact "$marker" inside nextcloud-cron-1 cat "/var/www/html/$marker"
  mark_redis nextcloud-redis-1 --no-auth-warning -h redis -a hush-valkey
  await nextcloud_sql 'select 1'
  marker=$(unique)
  nextcloud_sql "create table markers (marker text); insert into markers values ('$marker')"
  fact "$marker" nextcloud_sql 'select marker from markers'
}

form_vaultwarden() {
  stack << F
services:
  app:
    image: $REGISTRY/busy:1
    environment: { ADMIN_TOKEN: hush-vaultwarden }
    ports: ["127.0.0.1:8000:80"]
    volumes: ["./vw-data/:/data/"]
F
  mkdir vw-data
  up
  mark vaultwarden-app-1 /data
  mark_sqlite vaultwarden-app-1 /data/db.sqlite3 vw-data/db.sqlite3
}

form_media() {
  folder /mnt/media /mnt/media/downloads
  stack << F
services:
  arr: { image: $REGISTRY/busy:1, network_mode: "service:vpn", volumes: ["./arr:/config", "/mnt/media:/media"] }
  torrent: { image: $REGISTRY/busy:1, network_mode: "service:vpn", volumes: ["/mnt/media/downloads:/downloads"] }
  vpn:
    image: $REGISTRY/busy:1
    cap_add: [NET_ADMIN]
    environment: { WIREGUARD_PRIVATE_KEY: hush-wireguard }
    healthcheck: { test: "true", interval: 2s }
F
  mkdir arr
  up
  mark media-arr-1 /config /media
  mark media-torrent-1 /downloads
  mark_sqlite media-arr-1 /config/sonarr.db arr/sonarr.db
  fact shared share_a_network media-torrent-1 media-vpn-1
}
