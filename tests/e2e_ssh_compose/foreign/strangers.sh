#!/bin/bash
# A home with a marker in each mount and database, and three nights of its owner's own backup script.
# shellcheck disable=SC2154 # strangers.rs sets the choices.
set -eu -o pipefail
volumes=/var/lib/docker/volumes backup=/mnt/backup/own
export RESTIC_REPOSITORY=$backup BORG_REPO=$backup BORG_PASSPHRASE=$RESTIC_PASSWORD BORG_BASE_DIR=/srv/.borg
declare -A mounts=([pages]=$base/notes/pages [media]=$volumes/notes_media/_data [photos]=/mnt/media/photos
  [uploads]=$volumes/wiki_uploads/_data)
databases=(wiki)
[ "$second" = no ] || databases+=(recipes)

# sql DATABASE STATEMENT: as the application's user, from the network.
sql() {
  case $engine in
    postgres) docker exec -e 'PGPASSWORD=hush-w&k' wiki-db-1 psql -XAtq -h db -U ann -d "$1" -c "$2" ;;
    mysql) docker exec -e MYSQL_PWD=hush-root wiki-db-1 mysql -NB "$1" -e "$2" &&
      docker exec -e 'MYSQL_PWD=hush-w&k' wiki-db-1 mysql -h db -u ann wiki -e 'do 1' ;;
  esac
}

set_up() {
  mkdir -p "$base"/{wiki,notes} /mnt/media/photos "$backup"
  cd "$base"
  case $engine in
    postgres) image=postgres:18 data=/var/lib/postgresql variables='POSTGRES_USER=ann POSTGRES_DB=wiki POSTGRES_PASSWORD=hush-w&k' ;;
    mysql) image=mysql:9 data=/var/lib/mysql variables='MYSQL_USER=ann MYSQL_DATABASE=wiki MYSQL_PASSWORD=hush-w&k MYSQL_ROOT_PASSWORD=hush-root' ;;
  esac
  tr ' ' '\n' <<< "$variables" > wiki/db.env
  cat > wiki/docker-compose.yml << END
services:
  db: { image: "127.0.0.1:5000/$image", env_file: db.env, volumes: ["db:$data"], restart: unless-stopped }
  app:
    image: 127.0.0.1:5000/busy:1
    environment: ["DATABASE_URL=$engine://ann:hush-w%26k@db/wiki"]
    volumes: [uploads:/uploads]
volumes: { db: , uploads: }
END
  cat > notes/compose.yaml << 'END'
services:
  app:
    image: 127.0.0.1:5000/busy:1
    networks: [proxy]
    volumes: ["${PWD}/pages:/pages", "media:/media", "/mnt/media/photos:/photos"]
volumes: { media: }
networks: { proxy: { external: true } }
END
  docker network create proxy
  for stack in wiki notes; do (cd $stack && docker compose up --detach); done
  if [ "$tool" = disk ]; then
    docker run -d --name lone --network proxy --restart always -e 'WORD=hush "a"' -v /lone 127.0.0.1:5000/busy:1
    docker exec lone touch /lone/marker
  fi
  await_server
  [ "$second" = no ] || sql wiki 'create database recipes'
  for name in "${databases[@]}"; do sql "$name" "create table $name (night int primary key)"; done
  for name in "${!mounts[@]}"; do
    mkdir "${mounts[$name]}/lib"
    head -c 200000 /dev/urandom | split -n r/5 - "${mounts[$name]}/lib/$name-"
  done
  [ "$copy" = no ] || { mkdir aside; cp -a notes aside; find aside -exec touch -d '400 days ago' {} +; }
  case $tool in restic) cp -aT /mnt/backup/restic "$backup" ;; borg) borg init -e repokey ;; esac
}

await_server() { for _ in $(seq 600); do ! sql wiki 'select 1' 2> /dev/null || return 0; sleep 0.5; done; false; }

print_dump() {
  case $engine:$dump in
    postgres:all) docker exec -t wiki-db-1 pg_dumpall -U ann ;;
    postgres:custom) docker exec wiki-db-1 pg_dump -U ann -Fc "$1" ;;
    postgres:*) docker exec wiki-db-1 pg_dump -U ann --clean --if-exists "$1" ;;
    mysql:all) docker exec -e MYSQL_PWD=hush-root wiki-db-1 mysqldump --databases "${databases[@]}" ;;
    mysql:*) docker exec -e MYSQL_PWD=hush-root wiki-db-1 mysqldump "$1" ;;
  esac | if [[ $file = *.gz ]]; then gzip; else cat; fi
}

make_dumps() {
  for name in "${databases[@]}"; do
    case $dump in
      none) return ;;
      plain) file=$name.sql ;;
      dated) file=${name}_$stamp.sql.gz ;;
      versioned) file=$name-db-backup-$(date -d "$when" +%Y%m%dT%H%M%S)-v2.$night.0-pg18.1.sql.gz ;;
      custom) file=$name.bak ;;
      all) file=everything-$stamp.gz ;;
    esac
    print_dump "$name" > /tmp/dump
    case $fault in empty-dump) gzip < /dev/null > /tmp/dump ;; cut-dump) truncate -s -150 /tmp/dump ;; esac
    touch -d "$when" /tmp/dump
    case $dumps_at:$tool in
      apart:restic) restic -q backup --host "$(host_name)" --time "$when" --stdin --stdin-filename "$file" < /tmp/dump ;;
      apart:tar | apart:increments) install -p /tmp/dump "$backup/$file" ;;
      stack:*) install -Dp /tmp/dump "$base/wiki/dumps/$file" ;;
      *) install -Dp /tmp/dump "$base/dumps/$file" ;;
    esac
    # Somebody who also saves the files has never thought of the second database.
    [ "$dump" != all ] && [ "$files" = none ] || return 0
  done
}

host_name() { if [ "$layout" = container ]; then od -An -tx1 -N 6 /dev/urandom | tr -d ' '; else echo old; fi; }

# store NAME PATH...: one job, from the current folder.
store() {
  local archive=$backup/$1_$stamp.tar.gz
  case $tool in
    # restic refuses an empty `.`, so that job has no snapshot of the night.
    restic) restic -q backup --host "$(host_name)" --time "$when" --tag "$1" "${@:2}" || { [ "$2" = . ] && [ -z "$(ls -A)" ]; } ;;
    borg)
      [ "$layout" != jobs ] || set -- old "${@:2}"
      borg create --timestamp "${when/ /T}" "::$1-${when/ /T}.$(date +%6N)" "${@:2}" || [ $? = 1 ] ;;
    tar) tar -I 'gzip -1' -cf "$archive" "${@:2}" || [ $? = 1 ] ;;
    increments) tar -g "/srv/.snar-$1" -I 'gzip -1' -cf "$archive" "${@:2}" || [ $? = 1 ] ;;
  esac
  [ ! -e "$archive" ] || { [ "$fault" != cut-archive ] || truncate -s -3000 "$archive"; touch -d "$when" "$archive"; }
}

# seen_at PLACE FOLDER COMMAND...: as a container sees a folder.
seen_at() { mkdir -p "$1"; mount --bind "$2" "$1"; "${@:3}"; umount "$1"; rmdir "$1"; }

save() {
  local saved=(notes_media wiki_uploads)
  [ "$files" = none ] || saved+=(wiki_db)
  local all=("$base" /mnt/media "${saved[@]/#/$volumes/}")
  case $tool:$layout in
    disk:*) rsync -aR --delete "$base" /mnt/media /etc/passwd $volumes /var/lib/docker/containers "$backup" ;;
    rsnapshot:*)
      printf '%s\t%s\n' config_version 1.2 snapshot_root $backup cmd_rsync /usr/bin/rsync retain $'daily\t7' > /tmp/rsnapshot.conf
      printf 'backup\t%s/\tlocalhost/\n' "${all[@]}" >> /tmp/rsnapshot.conf
      rsnapshot -c /tmp/rsnapshot.conf daily
      touch -d "$when" $backup/daily.0 ;;
    rsync:whole | rsync:jobs) rsync -aR "${all[@]}" "$backup/$stamp"; touch -d "$when" "$backup/$stamp" ;;
    rsync:*)
      mkdir -p /mnt/media/photos
      rsync -a "$base" /mnt/media/photos "$backup/$stamp"
      for name in "${saved[@]}"; do rsync -a "$volumes/$name/_data/" "$backup/$stamp/$name"; done
      touch -d "$when" "$backup/$stamp" ;;
    *:whole) store nas "${all[@]}" ;;
    *:jobs) store stacks "$base"; store pictures /mnt/media; store volumes "${all[@]:2}" ;;
    *:inside)
      cd "${base%/*}"; store stacks "${base##*/}"
      mkdir -p /mnt/media/photos; cd /mnt/media/photos; store pictures .
      for name in "${saved[@]}"; do cd "$volumes/$name/_data"; store "$name" .; done ;;
    *:container)
      seen_at "/source$base" "$base" seen_at /source/mnt/media /mnt/media store host /source
      for name in "${saved[@]}"; do seen_at /data "$volumes/$name/_data" store "${name#*_}" /data; done ;;
  esac
  cd /
}

live() {
  set_up
  for night in 1 2 3; do
    when=$(date -ud "$((3 - night)) days ago" '+%F %T') fault=none
    stamp=$(date -d "$when" "+$naming")
    [ $night != 3 ] || fault=$last_night
    for name in "${databases[@]}"; do sql "$name" "insert into $name values ($night)"; done
    for name in "${!mounts[@]}"; do seq $night > "${mounts[$name]}/$name"; done
    case $fault in dead-disk) rm -r /mnt/media/photos ;; wiped-volume) find "${mounts[media]}" -mindepth 1 -delete ;; esac
    make_dumps
    [ "$files" != cold ] || docker stop -t 60 wiki-db-1
    sleep 1 # rsync goes by whole seconds.
    save
    [ "$files" != cold ] || [ $night = 3 ] || { docker start wiki-db-1; await_server; }
  done
}

# Prints each marker that the running containers have, with its night.
markers() {
  for name in pages media photos uploads; do
    [ $name = uploads ] && stack=wiki || stack=notes
    echo "$name $(docker exec "$stack-app-1" sh -c "[ \$(cat /$name/lib/$name-* | wc -c) = 200000 ] && tail -n 1 /$name/$name")"
  done
  for name in "${databases[@]}"; do echo "$name $(sql "$name" "select count(*) from $name" || echo failed)"; done
  [ "$tool" != disk ] || echo "lone $(docker exec lone sh -c 'test -e /lone/marker && env' | grep -qx 'WORD=hush "a"' && echo 3)"
}

backup_state() { find $backup -printf '%p %s %C@\n' | sort | cksum; }

wipe() {
  docker ps -aq | xargs -r docker rm -fv
  docker volume ls -q | xargs -r docker volume rm
  docker network prune -f
  find /srv -mindepth 1 -delete
  rm -rf /opt/stacks /home/ann/docker /mnt/media /source /stacks /docker /apps /var/lib/runbook-* /var/lib/docker/runbook-aside
  rm -rf $backup
}
