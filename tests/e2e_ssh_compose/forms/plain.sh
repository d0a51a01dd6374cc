# shellcheck shell=sh
# shellcheck disable=SC2154 # The functions of helpers.sh set `marker`.
# Plain stacks, for tests of behaviour. All but the last two work with Compose 1.29 and with the first recoveries.

form_photos() {
  stack << F
services:
  db:
    container_name: photobase
    image: $REGISTRY/postgres:18
    environment: { POSTGRES_USER: app, POSTGRES_DB: photos, POSTGRES_PASSWORD: "\${DB_PASSWORD}" }
    healthcheck: { test: [CMD, pg_isready, -U, app], interval: 2s, retries: 300 }
    volumes: ["db:/var/lib/postgresql", "./initdb.d:/docker-entrypoint-initdb.d:ro"]
  cache: { image: "$REGISTRY/redis:7", volumes: ["cache:/data"] }
  app:
    image: $REGISTRY/busy:1
    restart: unless-stopped
    volumes: ["thumbnails:/thumbnails"]
    depends_on: { db: { condition: service_healthy } }
volumes: { db: {}, cache: {}, thumbnails: {} }
F
  echo 'DB_PASSWORD=hush-horse battery' > .env
  chmod 600 .env
  mkdir initdb.d
  # As with PostGIS, a new database is never empty. That takes a while, in which the container is healthy already.
  echo 'select pg_sleep(3); create table made_by_the_image (n int)' > initdb.d/first.sql
  up
  mark_postgres photobase photos
  fact "$marker" inside photobase env 'PGPASSWORD=hush-horse battery' psql -h db -U app photos -Atc 'table markers'
  mark_redis photos-cache-1
  mark photos-app-1 /thumbnails
  fact reached inside photos-app-1 sh -c 'nc db 5432 -e true && echo reached'
  fact "600 $USER" stat -c '%a %U' "$PWD/.env"
}

form_web() {
  folder /srv/certificates
  stack << F
services:
  app: { $APP, volumes: ["./html:/www", "/srv/certificates:/certificates:ro"] }
  migrate: { $APP, command: "true" }
F
  mkdir -p html/.storage
  unique > /srv/certificates/home.key
  ln -s home.key /srv/certificates/live
  sudo chown 33:33 /srv/certificates/home.key
  sudo chmod 640 /srv/certificates/home.key
  up
  mark web-app-1 /www /www/.storage
  mark_sqlite web-app-1 /www/notes.db html/notes.db
  same inside web-app-1 cat /certificates/live
  fact home.key readlink /srv/certificates/live
  fact '640 33' stat -c '%a %u' /srv/certificates/home.key
}

# A small stack with each kind of data, of which a host can have many.
form_small() {
  stack << F
services:
  app: { $APP, volumes: ["./files:/files", "data:/data"] }
  cache: { image: "$REGISTRY/redis:7", network_mode: none, volumes: ["cache:/data"] }
volumes: { data: {}, cache: {} }
F
  mkdir files
  up
  mark "$NAME-app-1" /data
  mark_sqlite "$NAME-app-1" /files/app.db files/app.db
  mark_redis "$NAME-cache-1"
}

# The cache, which is first in the alphabet, ends at once while /srv/switch/broken exists. It has no fact.
form_fragile() {
  folder /srv/switch
  stack << F
services:
  cache:
    image: $REGISTRY/redis:7
    command: [sh, -c, "[ ! -e /switch/broken ] && exec redis-server"]
    volumes: ["cache:/data", "/srv/switch:/switch"]
  db: { $(postgres_settings app), volumes: ["db:/var/lib/postgresql"] }
volumes: { db: {}, cache: {} }
F
  up
  mark_redis fragile-cache-1 3> /dev/null
  mark_postgres fragile-db-1 app
}

# The container is healthy only through a file that is in none of its mounts.
form_sick() {
  stack << F
services:
  app: { $APP, healthcheck: { test: [CMD, test, -e, /tmp/cured], interval: 1s, retries: 2 }, volumes: ["./data:/data"] }
F
  up
  inside sick-app-1 touch /tmp/cured
  await sh -c 'docker ps -q -f name=sick-app-1 -f health=healthy | grep .'
  mark sick-app-1 /data
}
