# Holds the units of a restored host until their data are there, loads its databases, and changes its ways in.
# shellcheck disable=SC2034,SC2154 # The libraries share their variables.

gate_of() { gate=/etc/systemd/system/$1.d/runbook-restore.conf; }

# Keeps units from starting, also after a reboot: UNIT...
hold_units() {
  mkdir -p "$own/half"
  : > "$own/half/system"
  [ -e "$work/began" ] || : > "$work/began"
  for unit; do
    gate_of "$unit"
    mkdir -p "${gate%/*}"
    printf '# runbook removes this file once the data are restored.\n[Unit]\nConditionPathExists=!/\n' > "$gate"
  done
  # Without this file, cron runs the jobs of @reboot when it starts.
  rm -f /run/crond.reboot
  [ $# = 0 ] || systemctl daemon-reload
  for unit; do ! systemctl is-active --quiet "$unit" || systemctl stop "$unit"; done
}

release_units() {
  for unit; do
    gate_of "$unit"
    rm -f "$gate"
    rmdir "${gate%/*}" 2> /dev/null || :
  done
  systemctl daemon-reload
}

# A later look finds those that fail.
start_units() { [ $# = 0 ] || { systemctl reset-failed; timeout 600 systemctl start "$@"; } > /dev/null 2>&1 || :; }

disable_units() {
  for unit; do
    systemctl disable "$unit" > /dev/null 2>&1 || :
    [ "$(systemctl is-enabled "$unit" 2>&1)" != enabled ] || fail "$unit can't be disabled"
  done
}

enable_units() { [ $# = 0 ] || systemctl enable "$@"; }

start_lingering() {
  for user in "$saved"/var/lib/systemd/linger/*; do [ ! -e "$user" ] || loginctl enable-linger "${user##*/}"; done
}

# Prints why each of some units isn't active.
look_causes() {
  for unit; do
    ! systemctl is-active --quiet "$unit" || continue
    state=$(systemctl show "$unit" -p LoadState,ActiveState,Result,ConditionResult,ConditionTimestamp | xargs)
    # The result of a condition that was never tried is `no`, too.
    tell cause "$unit" "$(echo "$state" | sed -E 's/=no ConditionTimestamp=[A-Z].*/=unmet/; s/ ConditionTimestamp.*//')" \
      "$(journalctl -q -o cat -n 2 "_SYSTEMD_UNIT=$unit" | tr '\n\t' '  ' | cut -c 1-300)"
  done
}

look_end() { tell end; }

# create_cluster OLD NEW NAME PORT FOLDER: makes an empty PostgreSQL of the version NEW, with the settings of OLD.
create_cluster() {
  settings=/etc/postgresql/$2/$3
  if [ ! -e "$5/PG_VERSION" ] || [ -e "$work/creating-$4" ]; then
    note_reached "$work" "$work/creating-$4"
    for path in "$settings" "$5"; do move_aside "$path" /.runbook-replaced; done
    pg_createcluster "$2" "$3" --port "$4" --datadir "$5" --locale C.UTF-8 >&2
    [ ! -e "$saved$own/data/config-$4.tar" ] || tar -C "$5" -xf "$saved$own/data/config-$4.tar"
    sync -f "$5"
    rm "$work/creating-$4"
  fi
  mkdir -p "$settings"
  cp -aT "$saved/etc/postgresql/$1/$3" "$settings"
  [ "$1" = "$2" ] || sed -i -E "s,\\b$1([/-]$3),$2\\1,g; /^stats_temp_directory/d" "$settings/postgresql.conf"
}

create_mysql() {
  [ ! -d "$1/mysql" ] || return 0
  install -d -o mysql -g mysql "$1/"
  mariadb-install-db --user=mysql --skip-test-db >&2 || mysqld --initialize-insecure --user=mysql
}

start_server() {
  release_units "$1"
  systemctl start "$1" && systemctl is-active --quiet "$1" || fail "$1 doesn't start: $(look_causes "$1" | cut -f 4)"
}

# add_mysql_plugin NAME LIBRARY: it may be there already. What needs a missing one fails later.
add_mysql_plugin() {
  container=$no_container
  echo "install plugin $1 soname '$2'" | mysql_sql 2> /dev/null || :
}

# load_dump ADDRESS FOLDER: keeps a dump of what the database has.
load_dump() {
  use_database "$1"
  key=$(unique_name "$1") time=$(stat -c %Y "$work/began") folder=$saved$2
  keep_dump
  [ -z "$old" ] || echo "warning: $1 had data, which are now only in $old"
  if [ "$engine" = postgres ]; then postgres_load_roles all; else mysql_load_users missing; fi
  "load_$engine" "$container" "$folder" "$database"
  [ "$engine" = mysql ] || return 0
  mysql_load_users all
  [ ! -e "$saved$own/data/mysql-system.sql" ] || mysql_sql --database=mysql < "$saved$own/data/mysql-system.sql"
}

# stage_sqlite FOLDER FILE
stage_sqlite() {
  prepare_sqlite "$saved$1/dump" "$2"
  rm -f "$2-wal" "$2-shm" "$2-journal"
  cp -p "$saved$1/dump" "$2"
}

# After `choose_settings`, prepares both sides of a change of the ways in: NAME
prepare_access() {
  rm -rf "$work/$1.new" "$work/$1.old"
  mv "$work/settings" "$work/$1.new"
  mkdir "$work/$1.old"
  find "$work/$1.new" ! -type d -printf '/%P\n' | while IFS= read -r path; do
    ! exists "$path" || cp -a --parents "$path" "$work/$1.old"
    cmp -s "$path" "$work/$1.new$path" || echo differs
  done
}

# commit_access NAME UNIT...
commit_access() {
  part=$1
  shift
  cp -aT --remove-destination "$work/$part.new" /
  release_units "$@"
  case $part in
    ssh) restart_ssh ;;
    sudo) ! command -v visudo > /dev/null || visudo -cqf /etc/sudoers ;;
  esac
  [ $# = 0 ] || systemctl restart "$@"
}

revert_access() {
  part=$1
  shift
  for unit; do systemctl stop "$unit" || :; done
  case $* in *netfilter-persistent*) netfilter-persistent flush || : ;; esac
  find "$work/$part.new" ! -type d -printf '/%P\0' | xargs -0r rm -f
  cp -aT "$work/$part.old" /
  hold_units "$@"
  [ "$part" != ssh ] || restart_ssh
}

restart_ssh() {
  mkdir -p /run/sshd
  sshd -t
  systemctl reset-failed
  systemctl try-restart ssh.socket
  systemctl restart ssh.service
}

# Prints those of some addresses at which the saved host still answers with its key.
look_old_host() {
  ls "$saved"/etc/ssh/ssh_host_*.pub > /dev/null || return 0
  command -v ssh-keyscan > /dev/null || fail "install openssh-client, so that this machine can look for the saved host"
  cut -d ' ' -f 2 "$saved"/etc/ssh/ssh_host_*.pub > "$scratch"
  for port in 22 $(cat "$saved"/etc/ssh/sshd_config "$saved"/etc/ssh/sshd_config.d/* | awk '$1 == "Port" { print $2 }'); do
    # It ends with 1 if nobody answers.
    ssh-keyscan -T 3 -p "$port" "$@" > "$scratch.keys" || [ $? = 1 ]
    grep -Ff "$scratch" "$scratch.keys" | awk '{ print "alive\t" $1 }'
  done
}

take_host_name() {
  grep -qwF -- "$1" /etc/hosts || echo "127.0.1.1 $1" >> /etc/hosts
  echo "$1" > /etc/hostname
  hostname -F /etc/hostname
}

take_host_keys() {
  set -- "$saved"/etc/ssh/ssh_host_*
  [ -e "$1" ] || return 0
  mkdir -p /.runbook-replaced/etc/ssh
  cp -an /etc/ssh/ssh_host_* /.runbook-replaced/etc/ssh || :
  cp -a "$@" /etc/ssh
  sync -f /etc/ssh
  systemctl try-reload-or-restart ssh.service
  echo "warning: this machine has the saved SSH host keys now. If you have recorded its own, remove that with ssh-keygen -R"
}
