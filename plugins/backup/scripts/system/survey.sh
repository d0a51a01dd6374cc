# Finds what makes a host different from a fresh installation. The lines have the form of machine.sh.
# shellcheck disable=SC2016,SC2034,SC2154 # dpkg-query expands its formats, and the libraries share their variables.

export LC_ALL=C

look_installation() {
  # shellcheck disable=SC1091 # It's the host's.
  (. /etc/os-release; tell release "$ID" "${VERSION_ID:-}" "${VERSION_CODENAME:-}" "$(dpkg --print-architecture || uname -m)")
  tell machine "$(cksum < /etc/machine-id || :)"
  awk -F : '{ print "user\t" $1 "\t" $3 "\t" $4 "\t" $6 }' /etc/passwd
  awk -F : '{ print "group\t" $1 "\t" $3 }' /etc/group
  ip -o addr show scope global | awk '$2 !~ /^(docker|br-|veth)/ { print "address\t" $2 " " $4 }'
  command -v apt-get > /dev/null && [ -d /run/systemd/system ] || return 0
  dpkg-query -Wf 'package\t${db:Status-Abbrev}\t${Package}\t${Architecture}\t${Version}\t${Section}\t${Priority}\n'
  awk -v RS= '/Auto-Installed: 1/ { print "automatic\t" $2 }' /var/lib/apt/extended_states || :
  for link in /etc/systemd/system/*.wants/*; do [ ! -e "$link" ] || printf 'enabled\t%s\n' "${link##*/}"; done
}

# Prints the kind and the path of each entry of some folders, except for mounts that may hang: MOUNTS FOLDER...
look_entries_of() {
  shares=$1
  shift
  for folder; do
    case $shares in *"<$folder>"*) continue ;; esac
    [ ! -L "$folder" ] || continue
    for path in "${folder%/}"/* "${folder%/}"/.[!.]* "${folder%/}"/..?*; do
      case $shares in *"<$path>"*) continue ;; esac
      case $path in *[[:cntrl:]]*) tell odd "$folder"; continue ;; esac
      if [ -L "$path" ]; then kind='link'; elif [ -f "$path" ]; then kind='file'; elif [ ! -d "$path" ]; then continue
      elif set -- "$path"/* "$path"/.[!.]*; [ $# = 2 ] && ! exists "$1" && ! exists "$2"; then kind=empty
      else kind=folder; fi
      printf 'entry\t%s\t%s\n' "$path" "$kind"
      [ "$kind" != link ] || tell link "$path" "$(readlink "$path")"
      case $shares:$kind:$path in
        *"<$path/"*) ;;
        *:folder:/srv/* | *:folder:/opt/* | *:folder:/var/www)
          find "$path" -xdev -maxdepth 2 \( -lname '/var/tmp/*' -o -lname '/var/cache/*' \) -printf 'works\t%p\t%l\n' || : ;;
      esac
      case $shares:$folder in *"<$path/"* | *:/) set -- "$path/snapshots" ;;
        *) set -- "$path/snapshots" "$path"/*/snapshots "$path"/*/*/snapshots ;;
      esac
      for it; do [ ! -d "$it" ] || [ ! -d "${it%/*}/keys" ] || [ ! -f "${it%/*}/config" ] || tell repository "${it%/*}"; done
    done
  done
}

# Prints the outermost paths in /usr that no package has brought, and the files that are newer than the installation of
# their package. It leaves out what packages generate: PATTERN...
look_unpackaged() {
  [ -d /var/lib/dpkg/info ] || return 0
  {
    find /var/lib/dpkg/info /var/lib/dpkg/diversions \( -name '*.list' -o -name diversions \) -printf 'list %Ts %p\n'
    TZ=UTC0 find_in /usr "$@" -- -xdev -ignore_readdir_race ! -lname '/etc/alternatives/*' -printf '%y %Ts %p\n'
    echo end
  } | awk '
    $1 == "end" { is_whole = 1; next }
    END { exit !is_whole }
    $1 == "list" {
      while ((getline path < $3) > 0) {
        if (path ~ /^\/(s?bin|lib)/) path = "/usr" path
        installed[path] = $3 ~ /diversions$/ ? 1e12 : $2 + 0
      }
      close($3); next
    }
    { path = substr($0, length($2) + 4) }
    path in installed { if ($1 == "f" && $2 > installed[path]) print "edited\t" path; next }
    last == "" || index(path, last "/") != 1 { print "unpackaged\t" (last = path) }'
  local_diversions | while read -r path _; do case $path in /usr/*) ! exists "$path" || tell edited "$path" ;; esac; done
}

# Prints the native database servers: engine, version, name, port and folder. Their databases follow.
look_native_servers() {
  container=$no_container
  pg_lsclusters --no-header 2> /dev/null | while read -r version name port _ _ folder _; do
    tell server postgres "$version" "$name" "$port" "$folder"
    RUNBOOK_DB_PORT=$port && export RUNBOOK_DB_PORT
    { postgres_facts && ask_postgres template1 "select 'closed', datname from pg_database where not datallowconn and oid >= 16384
      union all select 'slot', slot_name from pg_replication_slots where not temporary"; } |
      while IFS='	' read -r kind value; do
        # The folder of a tablespace may have other files, too.
        for inner in "$value/PG_$version"_*; do [ "$kind" != files ] || [ ! -d "$inner" ] || value=$inner; done
        tell "$kind" "$value" "$port"
      done
    look_strays "$folder"
  done
  [ "$(ask_redis ping)" != PONG ] || tell redis
  if command -v mysqld > /dev/null || command -v mariadbd > /dev/null; then
    mysql_facts > "$scratch" || :
    folder=$(awk -F '\t' '$1 == "datadir" { print $2 }' "$scratch")
    tell server mysql '' '' '' "$folder"
    [ -n "$folder" ] || return 0
    look_strays "$folder"
    tell files "$(readlink -f "$folder")"
    awk -F '\t' '$1 == "database" { print $1 "\t" $3 }' "$scratch"
    echo "select distinct 'versioned', table_schema from information_schema.tables where table_type = 'SYSTEM VERSIONED';
      select distinct 'floats', table_schema from information_schema.columns where data_type = 'float'
        and table_schema not in ('mysql', 'sys', 'performance_schema', 'information_schema');
      select 'plugin', name, dl from mysql.plugin" | mysql_sql
  fi
}

# Prints the archives and dumps that somebody has left in the folder of a server.
look_strays() {
  find "$1/" -maxdepth 2 -type f -regextype egrep -regex '.*\.(sql|dump|bak|tar|t?gz|xz|zst|zip|txt)' -printf 'stray\t%p\n' | head -n 5
}

redis_setting_in_file() { sed -n "s/^$1 //p" /etc/redis/redis.conf | tail -n 1 | xargs; }

ask_redis() (
  command -v redis-cli > /dev/null || exit 0
  password=$(redis_setting_in_file requirepass) socket=$(redis_setting_in_file unixsocket) port=$(redis_setting_in_file port)
  [ -z "$password" ] || export REDISCLI_AUTH="$password"
  if [ -S "$socket" ]; then set -- -s "$socket" "$@"; else set -- -p "${port:-6379}" "$@"; fi
  timeout 600 redis-cli "$@"
)

# Prints the programs of services that are outside of packages, the devices that they use, and their SQLite databases.
# The arguments are further such databases.
look_open_files() {
  printf '%s\n' "$@" > "$scratch"
  find /proc/[0-9]*/fd /proc/[0-9]*/exe /proc/[0-9]*/cwd -maxdepth 1 \( -name cwd \( -lname '*/cache/*' -o -lname '*/tmp/*' \) \
    -o -lname '*.db' -o -lname '*.db3' -o -lname '*.sqlite*' \
    -o -lname '*-wal' -o -lname '/dev/*' ! -lname /dev/null ! -lname '/dev/*random' ! -lname '/dev/pts/*' \
    ! -lname '/dev/shm/*' ! -lname /dev/zero -o -name exe \( ! -lname '/usr/*' -o -lname '/usr/local/*' \) \) \
    -printf '%p %l\n' 2> /dev/null | while read -r link path; do
    [ -n "$path" ] || continue
    process=${link#/proc/}
    unit=$(grep -o '[^/]*\.service$' "/proc/${process%%/*}/cgroup" | tail -n 1)
    case $unit:$link:$path in
      :*) ;;
      */cwd:*) tell works "$unit" "$path" ;;
      */exe:*) tell program "$unit" "$path" ;;
      *:/dev/*) tell device "$unit" "$path" ;;
      *) printf '%s\n' "${path%-wal}" >> "$scratch" ;;
    esac
  done
  sort -u "$scratch" | while IFS= read -r file; do
    [ -f "$file" ] && look_is_sqlite "$file" || continue
    sqlite_open "$file"
    if sqlite3 -readonly -cmd '.timeout 3000' "$source" 'select 1 from sqlite_master' > /dev/null
    then tell sqlite "$file"; else tell locked "$file"; fi
  done
}

look_missing() { for path; do exists "$path" || tell missing "$path"; done; }

look_docker_folder() {
  objects=$(docker ps -aq && docker volume ls -q) && [ -z "$objects" ] && kind=idle_docker || kind=docker_root
  docker info -f "$kind	{{.DockerRootDir}}" | grep / || :
}

look_last_night() { [ ! -e "$own/last-night" ] || cat "$own/last-night"; }

# Has `save_backup` add the lists that a restore needs, and keep its ledger on the host.
save_system_too() { before_backup=describe_settings after_backup=keep_ledger; }

keep_ledger() { { echo "$snapshot"; cat "$own/data/ledger.json"; } > "$own/last-night"; }

list_modes() { find "$@" -xdev -type f -printf '%m %u:%g %p\n'; }

local_diversions() { dpkg-divert --list | sed -n 's/^local diversion of \(.*\) to /\1 /p'; }

describe_database() {
  use_database "$1"
  [ "$engine" != mysql ] || [ -e mysql-system.sql ] || mysql_dump --no-create-info --replace mysql servers func time_zone \
    time_zone_name time_zone_leap_second time_zone_transition time_zone_transition_type --complete-insert \
    --skip-add-locks --skip-disable-keys > mysql-system.sql
}

# Prints the file with which the service was started, and those that it includes.
mosquitto_settings() {
  main=$(systemctl show --property=ExecStart mosquitto.service | sed -nE 's/.* (-c|--config-file) ([^ ]+).*/\2/p')
  awk 1 "${main:=/etc/mosquitto/mosquitto.conf}" || return
  awk '$1 == "include_dir" { print $2 }' "$main" | while IFS= read -r included; do
    for part in "$included"/*.conf; do [ ! -e "$part" ] || awk 1 "$part" || exit; done
  done
}

# Mosquitto and Redis keep their data in memory for up to an hour.
flush_services() {
  [ "$(ask_redis ping 2>&1)" != PONG ] || [ "$(ask_redis save)" = OK ] || echo "stale: Redis can't write its file"
  systemctl is-active --quiet mosquitto.service 2> /dev/null || return 0
  settings=$(mosquitto_settings) || { echo "stale: Mosquitto's settings can't be read"; return; }
  file=$(printf '%s\n' "$settings" | awk '
    BEGIN { it["persistence_file"] = "mosquitto.db" }
    { it[$1] = $2 }
    END { if (it["persistence"] == "true") print it["persistence_location"] "/" it["persistence_file"] }')
  before=$(stat -c %y "$file" 2>&1) || :
  systemctl kill --signal=USR1 mosquitto.service
  for _ in $(seq 600); do
    [ -n "$file" ] && [ "$(stat -c %y "$file" 2>&1)" = "$before" ] || return 0
    sleep 0.1
  done
  echo "stale: Mosquitto doesn't write $file"
}

# Takes the lists of `save_backup`.
describe_settings() (
  cd "$own/data" || exit
  for_each_of -databases describe_database "$@"
  flush_services
  [ -d /var/lib/dpkg/info ] || exit 0
  { dpkg-query -Wf '${Conffiles}\n' | awk '$2 ~ /^[0-9a-f]+$/ { print $2 "  " $1 }'; cat /var/lib/ucf/hashfile || :; } |
    md5sum -c > "$scratch.sums" 2> /dev/null || grep -q OK "$scratch.sums"
  sed -n 's/: OK$//p' "$scratch.sums" > unchanged
  sed -n 's/: FAILED open or read$//p' "$scratch.sums" > removed
  for link in /var/lib/systemd/deb-systemd-helper-enabled/*.wants/*; do
    exists "/etc/systemd/system/${link#*-enabled/}" || printf '%s\n' "/etc/systemd/system/${link#*-enabled/}"
  done >> removed
  list_modes /etc /usr/bin /usr/sbin > modes
  { ! command -v getcap > /dev/null || getcap -r /usr/bin /usr/sbin; } > capabilities
  dpkg-statoverride --list > overrides || [ $? = 1 ]
  local_diversions > diversions
  update-alternatives --get-selections | awk '$2 == "manual" || $3 ~ /^\/(opt|usr\/local)/' | while read -r name mode path; do
    echo "$(sed -n 2p "/var/lib/dpkg/alternatives/$name") $name $mode $path"
  done > alternatives
  find /var/log /var/cache -maxdepth 2 -name journal -prune -o -name restic -prune -o \
    \( -type d -o -type f -name '*.log' ! -user root \) -printf '%y %m %u %g %p\n' > folders
  pg_lsclusters --no-header 2> /dev/null | while read -r _ _ port _ _ folder _; do
    container=$no_container
    [ -d "$folder" ] || continue
    postgres_list_config "$folder" > "$scratch.config"
    sed 's/^folder //' "$scratch.config" | tar -C "$folder" --no-recursion -T - -cf - > "config-$port.tar"
  done
)
