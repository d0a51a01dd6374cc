# A Docker host with a PostgreSQL stack and an SQLite stack, and the ways in which other tools back it up.
volumes=/var/lib/docker/volumes

sql() { docker exec shop-db-1 psql -XAtq -v ON_ERROR_STOP=1 -U shop -d shop -c "$1"; }

set_up() {
  mkdir -p /srv/shop/uploads /srv/notes
  printf 'DB_PASSWORD=hush-shop\r\n' > /srv/shop/.env
  cat > /srv/shop/compose.yaml << 'END'
services:
  db:
    image: 127.0.0.1:5000/postgres:18
    environment: { POSTGRES_USER: shop, POSTGRES_DB: shop, POSTGRES_PASSWORD: '${DB_PASSWORD}' }
    volumes: [db:/var/lib/postgresql]
    healthcheck: { test: [CMD, pg_isready, -h, 127.0.0.1], interval: 1s, retries: 300 }
  web:
    image: 127.0.0.1:5000/busy:1
    volumes: [./uploads:/uploads]
volumes: { db: }
END
  printf 'services:\n  app:\n    image: 127.0.0.1:5000/busy:1\n    volumes: [data:/data]\nvolumes: { data: }\n' > /srv/notes/compose.yaml
  for stack in shop notes; do docker compose --project-directory "/srv/$stack" up --detach --wait; done
  sql "create table orders as select n, md5(n::text) || ' ünï' as what from generate_series(1, 2000) n"
  # As in Immich's database, a function finds another one only by the search path.
  sql "create function small(t text) returns text language sql immutable as 'select lower(t)';
    create function plain(t text) returns text language sql immutable as 'select small(t)';
    alter table orders add check (plain(what) <> '')"

  cd /srv/shop/uploads || exit
  head -c 300000 /dev/urandom > 'a [b] {{ c }}*.jpg'
  echo private > secret && chmod 600 secret && chown 33:4242 secret
  ln -s /etc/hostname link
  mkdir -m 2750 empty
  sqlite3 $volumes/notes_data/_data/notes.db 'pragma journal_mode = wal; create table notes (text)' \
    "insert into notes select 'note ' || value from generate_series(1, 500)"
  echo theme > $volumes/notes_data/_data/settings
  chown -R 4242:4242 $volumes/notes_data/_data
}

# Prints all that has to come back, as the real programs see it.
belongings() {
  sql 'select count(*), md5(string_agg(n || what, $$,$$ order by n)) from orders'
  sqlite3 "file:$volumes/notes_data/_data/notes.db?immutable=1" 'select count(*), hex(sha3(group_concat(text))) from notes'
  set -- /srv/shop /srv/notes $volumes/notes_data/_data
  find "$@" -name dumps -prune -o -printf '%p %M %U:%G %l\n' | sort
  find "$@" -name dumps -prune -o -type f ! -name notes.db -exec sha256sum {} + | sort
  docker ps --format '{{.Names}} {{.Status}}' | sed 's/ Up [^(]*/ up /' | sort
}

backup_digest() { find /mnt/backup \( -type f -exec sha256sum {} + \) -o -printf '%p %T@\n' | sort | sha256sum; }

stop_all() { docker ps --quiet | xargs docker stop --time 60; }

# Two plans, as Backrest runs them: a hook dumps the database, and the volumes are copied while they're in use.
save_with_restic() {
  export RESTIC_REPOSITORY=/mnt/backup/restic RESTIC_PASSWORD=hush-restic
  mkdir /srv/shop/dumps
  docker exec shop-db-1 pg_dump -U shop shop | gzip > "/srv/shop/dumps/shop-$(date +%F).sql.gz"
  restic backup --tag plan:stacks --tag created-by:old /srv
  restic backup --tag plan:volumes --tag created-by:old $volumes
}

# The host dies while borg has its lock.
save_with_borgmatic() {
  mkdir -p /etc/borgmatic
  cat > /etc/borgmatic/config.yaml << END
source_directories: [/srv, $volumes/notes_data]
repositories: [{ path: /mnt/backup/borg, label: usb }]
encryption_passphrase: hush-borg
postgresql_databases:
  - name: shop
    username: shop
    pg_dump_command: docker exec shop-db-1 pg_dump
    psql_command: docker exec shop-db-1 psql
sqlite_databases: [{ name: notes, path: $volumes/notes_data/_data/notes.db }]
END
  borgmatic repo-create --encryption repokey
  borgmatic create
  mkdir /mnt/backup/borg/lock.exclusive
  : > /mnt/backup/borg/lock.exclusive/old@1.1-0
}

# $1 is the recipient.
save_with_tar_and_age() {
  stop_all
  mkdir /mnt/backup/tars
  tar --numeric-owner --zstd -C / -cf - srv "${volumes#/}" | age --recipient "$1" > "/mnt/backup/tars/old-$(date +%F).tar.zst.age"
}

# Adds the service of docker-volume-backup to a stack, without starting it.
add_backup_service() {
  cat > /srv/shop/compose.override.yaml << 'END'
services:
  backup:
    image: 127.0.0.1:5000/docker-volume-backup:2
    environment: { GPG_PASSPHRASE: hush-gpg-passphrase }
    volumes: [db:/backup/my-db:ro, notes:/backup/my-notes:ro, /srv:/backup/stacks:ro]
volumes:
  notes: { name: notes_data, external: true }
END
}

# Writes an archive with the absolute names of docker-volume-backup.
save_with_tar_and_gpg() {
  stop_all
  mkdir -p /mnt/backup/tars /backup
  cp -a $volumes/shop_db/_data /backup/my-db
  cp -a $volumes/notes_data/_data /backup/my-notes
  cp -a /srv /backup/stacks
  tar -czPf - /backup | gpg --batch --symmetric --passphrase hush-gpg-passphrase > "/mnt/backup/tars/backup-$(date +%FT%H-%M-%S).tar.gz.gpg"
  gpgconf --kill all
}

# A stack with MySQL, of which only a dump is saved.
set_up_and_save_wiki() {
  mkdir -p /srv/wiki/dumps
  cat > /srv/wiki/compose.yaml << 'END'
services:
  db:
    image: 127.0.0.1:5000/mysql:9
    environment: { MYSQL_ROOT_PASSWORD: hush-root, MYSQL_DATABASE: wiki, MYSQL_USER: ann, MYSQL_PASSWORD: hush-ann }
    volumes: [db:/var/lib/mysql]
    healthcheck: { test: [CMD, mysqladmin, -h, 127.0.0.1, ping], interval: 1s, retries: 300 }
  web:
    image: 127.0.0.1:5000/busy:1
    volumes: [uploads:/uploads]
volumes: { db: , uploads: }
END
  docker compose --project-directory /srv/wiki up --detach --wait
  set -- docker exec --env MYSQL_PWD=hush-root wiki-db-1
  "$@" mysql wiki -e "create table pages (n int primary key, title text); insert into pages values (1, 'start'), (2, 'help')"
  "$@" mysqldump --single-transaction wiki > /srv/wiki/dumps/wiki.sql
  export RESTIC_REPOSITORY=/mnt/backup/before RESTIC_PASSWORD=hush-restic
  restic init
  restic backup --host old /srv/wiki/dumps
}
