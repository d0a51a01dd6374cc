# shellcheck shell=sh
# The applications of a home's life, and what happens to them. It runs as root, and $REGISTRY is the lab's.
#
# Each version of an application's data has a file `version-APP-NUMBER`, by which restic alone can find it.

folder_of() {
  case $1 in
    photos) echo /mnt/media/photos ;;
    wiki) echo /var/lib/docker/volumes/wiki_data/_data ;;
    notes) echo /srv/notes/data ;;
  esac
}

mount_disk() { mkdir -p /var/disk /mnt/media; mount --bind /var/disk /mnt/media; }

ask() { docker exec wiki-db-1 psql -U app -v ON_ERROR_STOP=1 -qAtc "$1"; }

# start APP: starts it from its Compose file alone, as on its first day.
start() {
  mkdir -p "/srv/$1"
  cd "/srv/$1" || exit
  source=$(folder_of "$1") restart='restart: unless-stopped'
  if [ "$1" = wiki ]; then source=data; else mkdir -p "$source"; fi
  {
    echo 'services:'
    echo "  app: { image: '$REGISTRY/busy:1', network_mode: none, stop_signal: KILL, $restart, volumes: ['$source:/data'] }"
    [ "$1" != wiki ] || cat << F
  db: { image: '$REGISTRY/postgres:18', network_mode: none, $restart, volumes: ['db:/var/lib/postgresql'],
    environment: [POSTGRES_USER=app, POSTGRES_DB=app, POSTGRES_PASSWORD=hush-db] }
volumes: { data: {}, db: {} }
F
  } > compose.yaml
  docker compose up -d
  [ "$1" != wiki ] || wait_for_database
}

wait_for_database() { timeout 120 sh -c 'until docker exec wiki-db-1 pg_isready -h 127.0.0.1; do sleep 0.3; done'; }

# use APP NUMBER: an ordinary day. Logs are rotated, a queue fills or drains, and a table is renamed.
use() {
  cd "$(folder_of "$1")" || exit
  rm -rf version-* queue
  echo "$2" > "version-$1-$2"
  for page in a b c d e f; do seq "$2" 999 > "$page-$2.txt"; done
  [ ! -e app.log ] || gzip -f app.log
  seq "$(($2 % 3 * 50000))" > app.log
  mkdir queue
  seq "$(($2 % 2 * 200))" | split -l 1 - queue/
  rows="create table if not exists pages (n int); insert into pages values ($2), ($2), ($2)"
  [ "$1" != notes ] || sqlite3 app.db "$rows"
  [ "$1" != wiki ] || ask "$rows; alter table pages rename to pages_$2"
}

wipe() {
  find "$(folder_of "$1")" -mindepth 1 -delete
  echo factory > "$(folder_of "$1")/settings"
  [ "$1" != wiki ] || ask 'drop schema public cascade; create schema public'
}

encrypt() {
  find "$(folder_of "$1")" -type f -exec sh -c 'for file; do shred --exact -n 1 "$file"; mv "$file" "$file.locked"; done' sh {} +
}

# clear_away APP: makes room for a restore, as its message asks for.
clear_away() {
  (cd "/srv/$1" && docker compose down --volumes)
  rm -rf "$(folder_of "$1")"
}

# digest APP: prints a checksum of its files and rows.
digest() {
  cd "$(folder_of "$1")" || exit
  {
    find . -name app.db -exec sqlite3 {} .dump ';' -o -type f -exec cksum {} +
    [ "$1" != wiki ] || docker exec wiki-db-1 pg_dump -U app --data-only --inserts | grep ^INSERT || :
  } | sort | cksum
}
