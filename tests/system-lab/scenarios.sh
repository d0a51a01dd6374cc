#!/bin/bash
# The lives of whole hosts. Source it after lab.sh, and call one of the last functions.
# shellcheck disable=SC2016,SC2119,SC2120 # Machines expand their scripts, and `expect` passes arguments.

# shellcheck source=../system-lab/services.sh
. "$TESTS/system-lab/services.sh"
MARK=mark-$NET

# expect CODE TEXT COMMAND...: the text may be wrapped. No secret may be shown.
expect() {
  local code=0
  echo "$SECONDS s: ${*:3}"
  "${@:3}" > "$LAB/out" 2>&1 < /dev/null || code=$?
  cat "$LAB/out"
  [[ $code = "$1" && $(tr -s ' \r\n' ' ' < "$LAB/out") = *"$2"* ]] || die "${*:3}: wanted $1 and '$2', got $code"
  ! grep hush- "$LAB/out" || die 'a secret is shown'
}

# person QUESTION ANSWER ... -- ARGUMENT...: agrees to all else, or takes the default.
person() {
  local own=()
  while [ "$1" != -- ]; do own+=("$1"); shift; done
  laptop TERM=dumb python3 "$TESTS/src/person.py" "${own[@]}" '[y/n] ' y '] ' '' -- "$RUNBOOK" "${@:2}"
}

# check HOST NUMBER SERVICE...
check() {
  HOST=$1 ADDRESS=198.19.0.$2
  for service in "${@:3}"; do "check_$service" > /dev/null; done
}

# build_home SUITE SERVICE...: `nas` has those, and `vault` is for the repository.
build_home() {
  install_machine vault 2 trixie curl postgresql-client mosquitto-clients smbclient bind9-dnsutils restic
  if [ -d "${EMPTY_REPOSITORY:-}" ]; then
    tar -C "$EMPTY_REPOSITORY" -c . | on vault 'cd ~ann; mkdir restic; tar -C restic -x; chown -R ann restic'
  fi
  mkdir -p "$LAB/nas/disks/data"
  install_machine nas 3 "$1" restic sqlite3
  on nas "apt-get update; apt-get install -y --no-install-recommends $(packages_of "${@:2}" | xargs)" > /dev/null 2>&1
  for service in "${@:2}"; do on nas "MARK=$MARK; $(declare -f "add_$service"); add_$service" > /dev/null; done
  [[ $* != *nginx* ]] || check nas 3 nginx
  printf 'Host %s\n  HostName 198.19.0.%s\n  User ann\n' nas 3 vault 2 > "$LAB/home/.ssh/config"
}

# Sets the backup up without a terminal, a test restore or jobs.
save_by_hand() {
  printf '[hosts.%s]\naddress = "198.19.0.%s"\nuser = "ann"\nbecome = "sudo"\nlabels = ["%s"]\n' \
    nas 3 system vault 2 no-backup > "$LAB/book/hosts.toml"
  printf '[answers]\nrepository = "sftp:ann@198.19.0.2:restic"\n' >> "$LAB/book/hosts.toml"
  for name in save prove restore; do expect 0 wrote rb new --from "system-$name"; done
  expect 0 '' rb init --access
  expect 0 '' rb backup --include nas:/mnt/data --exclude '*.sql' --exclude '*dump'
}

# move_to NAME NUMBER [SUITE]: a fresh machine becomes the host `nas`.
move_to() {
  install_machine "$@"
  sed -i "0,/198.19.0.[0-9]*/s//198.19.0.$2/" "$LAB/book/hosts.toml"
  expect 0 '' rb init --access
}

restore() { rb exec system-restore.toml --yes --abandon "$@"; }

# life SUITE: from `init` to the night after `recover` onto Debian 13.
life() {
  local all=(nginx postgresql mosquitto samba dnsmasq program cron stack locked)
  build_home "$1" "${all[@]}"
  expect 0 'saved, proven and scheduled' person '[nas vault]: ' '' '[later] ' save 'here, none? [nas] ' vault -- init
  ! grep 'only the data of' "$LAB/out" || die 'the test restore has left something out'
  expect 0 'smbd is saved' rb status
  expect 0 '' on vault "RESTIC_PASSWORD=$RESTIC_PASSWORD restic -r ~ann/restic --no-lock ls latest --host system_nas > /tmp/list
    grep /srv/stacks/notes /tmp/list; ! grep -E '^/srv/stacks/web|PG_VERSION|^/var/lib/docker' /tmp/list"
  key=$(on nas 'cat /etc/ssh/ssh_host_ed25519_key.pub')
  destroy nas
  ANN=1001 install_machine new 4
  expect 0 'recovered, saved and scheduled' person 'or none [] ' nas 'is it? [nas] ' 198.19.0.4 -- recover
  check new 4 "${all[@]}"
  restart new
  check new 4 "${all[@]}"
  [[ $key = *"$(lan ssh-keyscan -t ed25519 198.19.0.4 | cut -d ' ' -f 3) "* ]] || die 'the host key is another'
  expect 0 '' on vault 'systemctl start runbook-exec-system-save || ! journalctl -u runbook-exec-system-save'
  expect 0 'All is well.' rb status --refresh
}

# random_host SEED
random_host() {
  local all=() suites=(trixie trixie bookworm) service
  RANDOM=$1
  for service in nginx postgresql mariadb redis mosquitto samba dnsmasq program cron held locked; do
    if ((RANDOM % 3 == 0)); then all+=("$service"); fi
  done
  [ "${#all[@]}" -gt 1 ] || all=(program held)
  echo "seed $1: ${suites[$1 % 3]} with ${all[*]}"
  build_home "${suites[$1 % 3]}" "${all[@]}"
  save_by_hand
  destroy nas
  if ((RANDOM % 2)); then mkdir -p "$LAB/new/disks/data"; fi
  ANN=$((1000 + RANDOM % 2)) move_to new 4
  on new "for id in 600 $((101 + RANDOM % 3)) $((104 + RANDOM % 3)) $((992 + RANDOM % 7)); do useradd -r -u \$id other\$id || :; done"
  expect 0 succeeded restore
  check new 4 "${all[@]}"
  expect 0 ' 0 changed' restore
  restart new
  check new 4 "${all[@]}"
  expect 0 '' rb backup
}

# The system's disk dies hours after the night, and the data disk has newer rows.
surviving_disk() {
  build_home trixie mariadb
  save_by_hand
  on nas 'mariadb -e "insert into shop.goods values (42)"'
  off nas
  mkdir -p "$LAB/new/disks"
  ln -s "$LAB/nas/disks/data" "$LAB/new/disks"
  move_to new 4
  on new 'for id in 100 101 102 103; do useradd -r -u $id other$id || :; done'
  expect 0 succeeded restore
  check new 4 mariadb
  on new 'mariadb -e "select * from shop.goods" | grep -x 42'
  sed -i 's/:restic/:other/' "$LAB/book/hosts.toml"
  expect 0 '' rb backup
  on vault 'ls ~ann/other/snapshots/*'
}

# Each check of a night, a test restore and a recovery fails once.
mishaps() {
  build_home trixie nginx program cron locked
  on nas 'mkdir /srv/mail; seq 9999 | split - /srv/mail/; date > /mnt/data/old'
  save_by_hand
  expect 1 'saved installation itself' restore
  mkdir "$LAB/nas/disks/films"
  restart nas
  on nas 'systemctl disable meter; date > /mnt/films/a; mv /srv/mail /srv/letters'
  expect 0 '' rb backup
  expect 10 '/mnt/films on nas is unprotected' rb status
  expect 10 "meter.service wouldn't survive a reboot" rb status --waive nas:/mnt/films
  on nas 'systemctl enable meter; rm -r /opt/meter/data'
  expect 0 '' rb restore nas:/opt/meter --yes
  expect 0 '' rb restore /opt/meter/data/meter.db --yes
  on nas 'echo nonsense > /etc/nginx/conf.d/bad.conf
    printf "Match LocalAddress 198.19.0.4\n DenyUsers ann\n" >> /etc/ssh/sshd_config'
  check nas 3 program
  expect 0 '' rb backup
  expect 1 "nginx.service: it isn't running" rb exec system-prove.toml
  on nas 'rm -r /srv/letters'
  expect 1 '/srv/letters is gone' rb backup
  expect 0 '' rb restore /srv/letters/aa --to /tmp --yes
  on nas 'date > /mnt/data/late; rm /mnt/data/old'

  mkdir -p "$LAB/new/disks"
  ln -s "$LAB/nas/disks/data" "$LAB/new/disks/"
  move_to new 4
  expect 1 'still answers' restore --var old_host_is_gone=true
  off nas
  expect 1 'another installation' rb backup
  restore > /dev/null 2>&1 &
  eventually on new 'test -e /etc/systemd/system/multi-user.target.wants/nginx.service'
  off new
  boot new
  wait
  on new '! systemctl is-active nginx'
  expect 1 'would lock you out' restore
  expect 1 'timers stay off' restore --var 'without=["ssh"]'
  on new 'rm /etc/nginx/conf.d/bad.conf; ! systemctl is-active cron'
  expect 0 succeeded restore --var 'without=["ssh"]'
  check new 4 nginx program cron
  on new 'seq 9999 | cmp - <(cat /srv/letters/*); ls /mnt/data/late; ! ls /mnt/data/old'
}

# Kills `nas`, and gives its disk to the fresh machine `new`, at /mnt/old.
salvage_disk() {
  mkdir -p "$LAB/new/disks/old"
  on nas 'systemctl kill --signal=USR1 mosquitto || :; sleep 1'
  off nas
  unshare --mount sh -ec 'mount -t overlay overlay -o "lowerdir=$0/up:$(cat "$0/lower")" "$0/root"
    cp -aT "$0/root" "$1"; cp -aT "$0/docker" "$1/var/lib/docker"; cp -a "$0"/disks/* "$1/mnt"' "$LAB/nas" "$LAB/new/disks/old"
  destroy nas
  install_machine new 4
  printf '[hosts.nas]\naddress = "198.19.0.4"\nuser = "ann"\nbecome = "sudo"\n' > "$LAB/book/hosts.toml"
}

# There never was a backup, but the disk has survived.
old_disk() {
  local all=(nginx postgresql program cron stack) before
  disk_state() { find "$LAB/new/disks/old" -printf '%p %s %C@\n' | cksum; }
  build_home trixie "${all[@]}"
  salvage_disk
  before=$(disk_state)
  expect 0 "also ran meter, nginx" rb inspect /mnt/old --to nas
  expect 0 "next: runbook exec" rb inspect /mnt/old --to nas --answer services=restore
  # No registry has this image.
  expect 1 web rb exec nas-restore.toml --yes
  on new 'tar -C /bin -c busybox | docker import - web:1'
  expect 0 succeeded rb resume --yes
  check new 4 "${all[@]}"
  restart new
  check new 4 "${all[@]}"
  [ "$(disk_state)" = "$before" ] || die 'the old disk was written to'
}

# first_evening DEB: the tutorial and the README's first table, with the package on a bare laptop.
first_evening() {
  local page=/srv/stacks/web/html/index.html command
  build_home trixie stack
  install_machine laptop 9
  on laptop 'cat > /tmp/runbook.deb; apt-get install -y /tmp/runbook.deb; install -d -o ann ~ann/home /media/stick' < "$1"
  tar -C "$LAB/home" -c .ssh | on laptop 'tar -C ~ann -x; chown -R ann ~ann'
  RUNBOOK=$LAB/runbook
  printf '#!/bin/sh\nexec nsenter -t %s -m -n -p -u -r -S 1000 -G 1000 env -C /home/ann/home %s runbook "$@"\n' \
    "$(first_process laptop)" '-u XDG_CACHE_HOME HOME=/home/ann USER=ann' | install /dev/stdin "$RUNBOOK"
  expect 0 'saved, proven and scheduled' person '[nas vault]: ' '' '[later] ' save 'here, none? [nas] ' vault -- init
  expect 0 '' on vault 'systemctl start runbook-exec-compose-save || ! journalctl -u runbook-exec-compose-save'
  expect 0 'All is well.' rb status --refresh
  expect 0 '' rb print compose-host.toml --html dr.html
  expect 0 'is complete' person ': ' 'hush-four random words' -- bundle compose-host.toml /media/stick/dr --secrets

  on nas "rm $page"
  expect 0 '' person -- restore "$page"
  check nas 3 stack
  on nas "echo migrated > $page; cd /srv/stacks/web; sed -i s/8080/8081/ compose.yaml; docker-compose up -d"
  expect 0 '' person -- restore web today
  check nas 3 stack

  read -ra command <<< "$(rb print compose-host.toml | grep -o -m 1 'recover .* --signer [^ `]*')"
  destroy nas
  install_machine new 4
  on laptop 'cd ~ann; rm -rf home/* .local .config .ssh/config'
  expect 0 'recovered, saved and scheduled' person 'or none [] ' nas 'is it? [ann@198.19.0.3] ' 198.19.0.4 -- "${command[@]}"
  check new 4 stack
}
