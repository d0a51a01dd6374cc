#!/bin/bash
# A small host whose backups a released version has stored. Source it after lab.sh and scenarios.sh.
# shellcheck disable=SC2016 # Machines expand their scripts.

FIXTURE=$TESTS/stored/0.4.0/system-backup

# Adds a user, a service from a package, and one of the user's own with an SQLite database.
furnish_host() {
  apt-get update
  apt-get install -y --no-install-recommends redis-server restic sqlite3
  echo 'requirepass hush-redis' >> /etc/redis/redis.conf
  systemctl restart redis-server
  REDISCLI_AUTH=hush-redis redis-cli set lamp off

  groupadd -g 1500 family
  useradd -m -u 1234 -s /bin/bash -G family -p '$6$salt$hash' bob
  echo 'Dear Ann' | install -o bob -g family -m 640 /dev/stdin /home/bob/letter
  echo 'MaxAuthTries 4' >> /etc/ssh/sshd_config
  rm /etc/issue.net

  useradd -r -u 600 meter
  install -d -o meter -m 700 /srv/meter
  runuser -u meter -- sqlite3 /srv/meter/meter.db 'pragma journal_mode = wal; create table readings as select 17'
  printf '%s\n' '[Service]' User=meter 'ExecStart=sh -c "exec sleep infinity 5< /srv/meter/meter.db"' \
    '[Install]' WantedBy=multi-user.target > /etc/systemd/system/meter.service
  systemctl enable --now meter
  mkdir /srv/films
  echo large > /srv/films/film
}

# Prints what must come back. It has no versions, and no numbers that an installation chooses.
describe_host() {
  getent passwd bob | cut -d : -f 1,6,7
  id -nG bob
  getent shadow bob | cut -d : -f 2
  stat -c '%n %a %U:%G' /home/bob /home/bob/letter /etc/redis/redis.conf /var/lib/redis /srv/meter /srv/meter/meter.db
  cat /home/bob/letter
  sshd -T | grep -i maxauthtries | tr '[:upper:]' '[:lower:]'
  [ -e /etc/issue.net ] || echo '/etc/issue.net is removed'
  systemctl is-enabled redis-server meter
  systemctl is-active redis-server meter
  apt-mark showmanual redis-server
  grep ^requirepass /etc/redis/redis.conf
  REDISCLI_AUTH=hush-redis redis-cli get lamp
  runuser -u meter -- sqlite3 /srv/meter/meter.db 'select * from readings'
}

# call_on NAME FUNCTION
call_on() { on "$1" "$(declare -f "$2"); $2"; }

# start_nas NAME NUMBER: a fresh machine, with the repository on its second disk, becomes the host `nas`.
start_nas() {
  install_machine "$1" "$2"
  printf '[hosts.nas]\naddress = "198.19.0.%s"\nuser = "ann"\nbecome = "sudo"\nlabels = ["system"]\n' "$2" > "$LAB/book/hosts.toml"
  printf '[answers]\nrepository = "/mnt/backup/restic"\n' >> "$LAB/book/hosts.toml"
  for name in save restore; do expect 0 '' rb new --from "system-$name"; done
}

store_host() {
  [ ! -e "$FIXTURE" ] || die 'a fixture never changes'
  mkdir -p "$LAB/nas/disks/backup"
  cp -a "$EMPTY_REPOSITORY" "$LAB/nas/disks/backup/restic"
  start_nas nas 3
  call_on nas furnish_host > /dev/null
  # This file has the proxy of this computer.
  on nas 'rm /etc/apt/apt.conf.d/99mmdebstrap'
  expect 0 '' rb backup --exclude nas:/srv/films
  on nas 'REDISCLI_AUTH=hush-redis redis-cli set lamp on; echo "Yours, Bob" >> /home/bob/letter
    runuser -u meter -- sqlite3 /srv/meter/meter.db "insert into readings values (42)"'
  expect 0 '' rb backup
  mkdir -p "$FIXTURE"
  call_on nas describe_host > "$FIXTURE/host.txt"
  tar -C "$LAB/nas/disks/backup" --numeric-owner -czf "$FIXTURE/restic.tar.gz" restic
}

open_stored_host() {
  local restic='RESTIC_PASSWORD=hush-restic restic -r /mnt/backup/restic --no-cache'
  mkdir -p "$LAB/new/disks/backup"
  tar -C "$LAB/new/disks/backup" -xzf "$FIXTURE/restic.tar.gz"
  start_nas new 4
  # On this machine, another user has Bob's number.
  on new 'useradd -u 1234 eve'
  # The lab only reaches this computer's mirror, which may be another than the saved one.
  expect 0 '' restore --var 'without=["/etc/apt/sources.list"]'
  call_on new describe_host | diff "$FIXTURE/host.txt" - || die 'the host is not as it was'

  # Only the stored backup says that the films are excluded.
  on new 'test ! -e /srv/films/film; mkdir -p /srv/films; echo new | tee /srv/films/film /home/bob/note'
  expect 0 '' rb backup
  on new "$restic ls latest --host system_nas" > "$LAB/saved"
  grep -x /home/bob/note "$LAB/saved" || die 'there is no new backup'
  ! grep /srv/films/film "$LAB/saved" || die 'the films are saved'
}
