# Saves and loads Redis and Valkey servers. The database `all` stands for all numbered ones.
#
# Its folder has `dump`, an RDB file. A server's folder is empty: settings and users that outlast a restart are in files
# which are saved like any others. Functions in round brackets keep their variables to themselves.
# shellcheck disable=SC2030,SC2031,SC2154 # Helpers are called where their variables are set.

# Runs in the container: prints `redis` or `valkey`, and the address in the title of the server's process.
# Valkey has links with the names of Redis, or only its own names.
redis_probe='
  if command -v valkey-cli > /dev/null; then echo valkey; else echo redis; fi
  for process in /proc/[0-9]*; do
    read -r program 2> /dev/null < "$process/comm" || continue
    case $program in redis-server | valkey-server) tr "\0" " " < "$process/cmdline"; echo ;; esac
  done | sed -n "s/^[^ ]*-server \([^ ]*:[0-9/][^ ]*\).*/\1/p" | head -n 1'

# Finds the server, its password and its settings, and sets the variables that the other helpers read: CONTAINER
redis_connect() {
  container=$1 password='' variables=''
  probed=$(server_exec "$container" sh -c "$redis_probe" 2>&1) || fail "Redis in $container doesn't answer: $probed"
  flavor=${probed%%[!a-z]*}
  address=${probed#"$flavor"}
  address=${address#?}
  # A host also sees the servers of its containers.
  [ "$container" != "$no_container" ] && [ -z "${RUNBOOK_DB_PORT:-}" ] || address=:${RUNBOOK_DB_PORT:-6379}
  [ -n "$address" ] || { redis_inspect; address=:$(redis_option port 6379); }
  answer=$(redis_cli ping 2>&1) || :
  case $answer in NOAUTH* | NOPERM*) redis_inspect; redis_log_in ;; esac
  [ "$answer" = PONG ] || fail "Redis in $container doesn't answer: $(printf '%s\n' "$answer" | head -n 1)"
  settings=$(redis_cli config get '*') || fail "Redis in $container doesn't answer any more"
  case $settings in ERR* | NOPERM*) settings=''; redis_inspect ;; esac
}

# Sets the container's `$variables`, its `$arguments`, one on a line, and the text of its `$configuration` files.
# Some images take further arguments from a variable.
redis_inspect() {
  [ -z "$variables" ] || return 0
  variables=$(
    printf 'REDISCLI_AUTH=%s\n' "${REDISCLI_AUTH:-}"
    [ "$container" != "$no_container" ] || exec env
    containers inspect -f '{{range .Config.Env}}{{println .}}{{end}}' "$container"
  )
  arguments=$(
    [ "$container" = "$no_container" ] || containers inspect -f '{{range .Args}}{{println .}}{{end}}' "$container"
    printf '%s\n' "$variables" | sed -nE 's/^(REDIS|VALKEY)_(ARGS|EXTRA_FLAGS)=//p'
  )
  configuration=$(redis_configuration)
}

# Sets `$password` to the one that the server takes, and `$answer` to its reply.
redis_log_in() {
  candidates=$(redis_passwords | awk 'length && !seen[$0]++')
  while IFS= read -r password; do
    answer=$(redis_cli ping 2> /dev/null) || :
    case $answer in NOAUTH* | NOPERM* | WRONGPASS*) ;; *) return 0 ;; esac
  done <<LIST
$candidates
LIST
  fail "Redis in $container wants a password that isn't in its command or settings: give the container REDISCLI_AUTH"
}

# Runs the client, with the password in its environment: ARGUMENT...
redis_cli() (
  host=${address%:*}
  case $host in
    unixsocket) set -- -s "${address#*:}" "$@" ;;
    '' | '*' | 0.0.0.0 | ::*) set -- -p "${address##*:}" "$@" ;;
    *) set -- -h "${host#-}" -p "${address##*:}" "$@" ;;
  esac
  export RUNBOOK_PASSWORD="$password"
  server_exec -e RUNBOOK_PASSWORD "$container" sh -c '
    unset REDISCLI_AUTH VALKEYCLI_AUTH
    [ -z "$RUNBOOK_PASSWORD" ] || export REDISCLI_AUTH="$RUNBOOK_PASSWORD"
    exec "$@"' sh "$flavor-cli" "$@"
)

# Prints the configuration files that the arguments name, or the usual ones, and the files that those name.
redis_configuration() {
  printf '%s\n' "$arguments" |
    { grep -oE "[^ \"'=>]+\.(conf|acl)" || printf '/etc/%s.conf\n' redis/redis valkey/valkey; } |
    server_exec -i "$container" sh -c '
      show() {
        [ -r "$1" ] && [ "$2" -lt 5 ] || return 0
        cat "$1"
        echo
        for file in $(sed -nE "s/^ *(include|aclfile) +\"?([^\"]*)\"?/\2/p" "$1"); do show "$file" $(($2 + 1)); done
      }
      while read -r file; do show "$file" 0; done'
}

# Prints every value that the files and arguments give to an option. The last one counts: NAME
redis_option_values() (
  printf '%s\n' "$configuration" | sed -nE "s/[[:space:]]+\$//; s/^[[:space:]]*$1[[:space:]]+//p" | redis_unquote
  printf '%s\n' "$arguments" | sed -n "/^--$1\$/{n;p;}"
  # An argument can be a whole command line. If a shell ran it, the container's shell expands the one word again.
  substitution='\$\([^)]*\)'
  word="(\"($substitution|[^\"\\\\]|\\\\.)*\"|'[^']*'|$substitution|\`[^\`]*\`|\\\\.|[^ ;&|<>()\"'\\\\])+"
  words=$(printf '%s\n' "$arguments" | grep -oE -e "--$1 +$word" | sed "s/^--$1  *//")
  [ -n "$words" ] || exit 0
  printf '%s\n' "$words" | redis_unquote
  printf '%s\n' "$arguments" | grep -qxE -e '-[a-z]*c' || exit 0
  printf '%s\n' "$words" | sed 's/^/printf "%s\\n" /' | server_exec -i "$container" sh 2> /dev/null || :
)

# Takes the quotes off the values on stdin.
redis_unquote() {
  sed -E -e '/^".*"$/{s/^"(.*)"$/\1/;s/\\(.)/\1/g;b' -e '}' -e "s/^'(.*)'\$/\\1/"
}

# Prints an option as the files and arguments have it: NAME DEFAULT
redis_option() {
  { printf '%s\n' "$2"; redis_option_values "$1"; } | tail -n 1
}

# Prints whatever the container has that may be the server's password.
redis_passwords() (
  printf '%s\n' "$variables" | sed -nE 's/^(REDIS|VALKEY)CLI_AUTH=//p'
  redis_option_values requirepass
  printf '%s\n' "$variables" | sed -nE 's/^(REDIS|VALKEY)[A-Z_]*PASS(WORD)?=//p'
  printf '%s\n' "$configuration" | grep '^ *user default ' | tr ' ' '\n' | sed -n 's/^>//p'
  # `docker exec -i` can miss the end of an empty input, and then never returns.
  printf '%s\n' "$variables" | sed -nE 's/^(REDIS|VALKEY)[A-Z_]*PASS(WORD)?_FILE=//p' | while IFS= read -r file; do
    server_exec "$container" cat "$file" < /dev/null 2> /dev/null || :
    echo
  done
)

# Prints a setting of the running server, or what its files say if CONFIG is renamed or forbidden: NAME DEFAULT
redis_setting() {
  if [ -n "$settings" ]; then
    printf '%s\n' "$settings" | awk -v name="$1" -v value="$2" '
      NR % 2 && $0 == name { value = ""; getline value; exit }
      END { print value }'
  else
    redis_option "$1" "$2"
  fi
}

# Prints the folder of the server's files.
redis_folder() (
  path=$(redis_setting dir .)
  case $path in
    /*) printf '%s\n' "$path" ;;
    *) server_exec "$container" readlink -f "$path" ;;
  esac
)

# Prints a section of INFO, and fails on any other reply: SECTION
redis_info() (
  reply=$(redis_cli info "$1") || exit 1
  case $reply in
    '# '*) printf '%s\n' "$reply" | tr -d '\r' ;;
    *) fail "Redis in $container doesn't answer INFO: $reply" ;;
  esac
)

# Prints the number of keys in all databases, and how many of them never expire.
redis_count_keys() (
  keyspace=$(redis_info keyspace) || exit 1
  printf '%s\n' "$keyspace" | awk -F '[=,]' '
    /^db/ { keys += $2; lasting += $2 - $4 }
    END { printf "%.0f %.0f\n", keys, lasting }'
)

# Prints the folder, the server's own entries in it, and the number of keys, if the server is ready: CONTAINER
look_redis() (
  redis_connect "$1"
  # Some versions answer PING while they load.
  persistence=$(redis_info persistence) || exit 1
  printf '%s\n' "$persistence" | grep -qx loading:0 || fail "Redis in $container is still loading its data"
  data=$(redis_folder) && counts=$(redis_count_keys) && snapshot=$(redis_setting dbfilename dump.rdb) &&
    log_folder=$(redis_setting appenddirname appendonlydir) && log=$(redis_setting appendfilename appendonly.aof) ||
    exit 1
  printf 'files\t%s\n' "$data"
  printf 'name\t%s\n' "$snapshot" "$log_folder" "$log"
  printf 'database\t%s\tall\n' "${counts% *}"
)

# Prints the number of keys, as if they were the rows of a table: CONTAINER
look_redis_tables() (
  redis_connect "$1"
  counts=$(redis_count_keys) && echo "${counts% *} keys"
)

# Waits up to an hour until a section of INFO has all these lines: SECTION LINE...
redis_wait_for() (
  section=$1 deadline=$(($(date +%s) + 3600))
  shift
  while :; do
    state=$(redis_info "$section") || exit 1
    [ "$(printf '%s\n' "$state" | grep -cxF "$(printf '%s\n' "$@")")" != $# ] || exit 0
    [ "$(date +%s)" -lt "$deadline" ] || fail "Redis in $container didn't reach $* within an hour"
    sleep 0.1
  done
)

# Makes the server's folder, which stays empty: CONTAINER FOLDER
dump_redis_server() (
  umask 077
  mkdir -p "$2"
)

# Saves all databases: CONTAINER FOLDER NAME
dump_redis() (
  folder=$2
  umask 077
  mkdir -p "$folder"
  redis_connect "$1"
  if redis_save_snapshot; then
    file=$(redis_folder)/$(redis_setting dbfilename dump.rdb)
  else
    scratch=$(redis_make_scratch)
    trap 'server_exec "$container" rm -rf "$scratch"' EXIT
    file=$scratch/dump.rdb
    report=$(redis_cli --rdb "$file" 2>&1) || fail "Redis in $container can't be dumped: $(redis_last_line "$report")"
  fi
  redis_check_file "$file" > /dev/null
  server_exec "$container" cat "$file" > "$folder/dump"
)

# Lets a server that writes snapshots anyway write one now, and fails for any other.
# Those are read as by a replica, which a server keeps waiting for five seconds, but which leaves them no file to load.
redis_save_snapshot() {
  [ "$container" != "$no_container" ] && [ -n "$(redis_setting save default)" ] &&
    [ "$(redis_cli bgsave)" = 'Background saving started' ] &&
    redis_wait_for persistence rdb_bgsave_in_progress:0 &&
    redis_info persistence | grep -qx rdb_last_bgsave_status:ok
}

# Prints the last line of a text, in short: TEXT
redis_last_line() {
  printf '%s\n' "$1" | tail -n 1 | cut -c 1-300
}

# Makes a private folder in the container, in its working folder if /tmp is read-only, and prints its path.
redis_make_scratch() {
  server_exec "$container" sh -c 'mktemp -d /tmp/runbook.XXXXXX 2> /dev/null || mktemp -d "$PWD/runbook.XXXXXX"'
}

# Checks an RDB file in the container, and prints how many of its keys are alive, and how many never expire: PATH
redis_check_file() (
  report=$(server_exec "$container" "$flavor-check-rdb" "$1" 2>&1) ||
    fail "the dump of Redis in $container isn't whole: $(printf '%s\n' "$report" | grep -A 1 'ERROR' | tail -n 1)"
  printf '%s\n' "$report" | awk '
    / keys read$/ { keys = $2 }
    / expires$/ { expiring = $2 }
    / already expired$/ { expired = $2 }
    END { printf "%.0f %.0f\n", keys - expired, keys - expiring; exit keys == "" }' ||
    fail "the keys in the dump of Redis in $container can't be counted"
)

# Does nothing, since a new server needs nothing before its data: CONTAINER FOLDER
prepare_redis() {
  :
}

# Does nothing, since `load_redis` only ends when the data are on the disk: CONTAINER FOLDER
finish_redis() {
  :
}

# Does nothing, since users come back with the server's files: CONTAINER FOLDER
add_redis_users() {
  :
}

# Writes the data in the ways in which the server is set up to keep them.
redis_persist() (
  redis_wait_for persistence rdb_bgsave_in_progress:0 aof_rewrite_in_progress:0 aof_rewrite_scheduled:0
  redis_info persistence | grep -qx aof_last_bgrewrite_status:ok || fail "Redis in $container can't write its log"
  [ -n "$(redis_setting save default)" ] || exit 0
  reply=$(redis_cli save)
  # Without SAVE, the server still has the file that it received as a replica.
  case $reply in
    OK | *'unknown command'* | *'already in progress'*) ;;
    *) fail "Redis in $container can't write its data: $reply" ;;
  esac
)

# Replaces all databases with the dump: CONTAINER FOLDER NAME
# The server takes the data over from a helper that has loaded them, so nothing depends on how it keeps its files.
load_redis() (
  redis_connect "$1"
  redis_end_helpers
  # A real replica goes back to its master afterwards. The helper of a load that broke off is no such master.
  replication=$(redis_info replication)
  master=$(printf '%s\n' "$replication" | sed -nE 's/^master_(host|port)://p' | tr '\n' ' ')
  case $master in '' | '127.0.0.1 1738'?' ') master='no one' ;; esac
  trap 'redis_end_helpers' EXIT
  scratch=$(redis_make_scratch)
  server_exec -i "$container" sh -c 'cat > "$0/dump.rdb"' "$scratch" < "$2/dump"
  redis_check_file "$scratch/dump.rdb" > /dev/null
  redis_start_helper
  port=$(redis_wait_for_helper)
  trap 'redis_cli replicaof $master > /dev/null || :; redis_end_helpers' EXIT
  reply=$(redis_cli replicaof 127.0.0.1 "$port")
  case $reply in OK*) ;; *) fail "Redis in $container doesn't take the data over: $reply" ;; esac
  redis_wait_for_copy
  trap 'redis_end_helpers' EXIT
  # shellcheck disable=SC2086 # These are two words.
  reply=$(redis_cli replicaof $master)
  case $reply in OK*) ;; *) fail "Redis in $container stays a replica of its backup: $reply" ;; esac
  redis_persist
)

# Starts a second server in `$scratch`, on the first free one of ten ports of the loopback.
# Data of modules can only be loaded with them. Built-in ones, such as Valkey's Lua, are no files.
redis_start_helper() (
  modules=$(redis_cli module list | sed -n '/^path$/{n;p;}')
  server_exec -d -w "$scratch" "$container" sh -c '
    flavor=$0 databases=$1 modules=$2
    set --
    for module in $modules; do [ ! -f "$module" ] || set -- "$@" --loadmodule "$module"; done
    ln -s "$(command -v "$flavor-server")" helper
    for digit in 0 1 2 3 4 5 6 7 8 9; do
      ./helper --port "1738$digit" --bind 127.0.0.1 --unixsocket "$PWD/socket" --dir "$PWD" --save "" \
        --appendonly no --databases "$databases" --repl-diskless-sync no "$@" > log 2>&1
      grep -q "in use" log || break
    done
    : > ended' "$flavor" "$(redis_setting databases 16)" "$modules"
)

# Prints the helper's port, once it has loaded the dump.
redis_wait_for_helper() {
  server_exec -w "$scratch" "$container" sh -c '
    unset REDISCLI_AUTH VALKEYCLI_AUTH
    deadline=$(($(date +%s) + 3600))
    until "$0-cli" -s socket info persistence 2> /dev/null | grep -q "^loading:0"; do
      [ ! -e ended ] || { tail -n 3 log >&2; exit 1; }
      [ "$(date +%s)" -lt "$deadline" ] || exit 1
      sleep 0.05
    done
    "$0-cli" -s socket config get port | tail -n 1' "$flavor" || fail "the dump of Redis can't be loaded in $container"
}

# Waits until the server has the helper's data, and gives up when no transfer has been under way for 100 looks.
redis_wait_for_copy() (
  idle=0
  while :; do
    state=$(redis_info replication) || exit 1
    case $state in
      *master_link_status:up*) exit 0 ;;
      *master_sync_in_progress:1*) ;;
      *) idle=$((idle + 1)) ;;
    esac
    [ "$idle" -lt 100 ] || fail "Redis in $container doesn't take the data over: see \`docker logs $container\`"
    if [ "$idle" -lt 20 ]; then sleep 0.1; else sleep 3; fi
  done
)

# Ends helpers and removes their folders, also those of a load that broke off.
# An ending helper leaves one last file, which can get in the way of the first try.
redis_end_helpers() {
  server_exec "$container" sh -c '
    unset REDISCLI_AUTH VALKEYCLI_AUTH
    for scratch in /tmp/runbook.?????? "$PWD"/runbook.??????; do
      [ -f "$scratch/dump.rdb" ] || continue
      "$0-cli" -s "$scratch/socket" shutdown nosave > /dev/null 2>&1
      rm -rf "$scratch" || rm -rf "$scratch"
    done' "$flavor"
}

# Prints the living keys of the dump and of the server, with a digest of the counts: CONTAINER FOLDER NAME
look_redis_rows() (
  redis_connect "$1"
  scratch=$(redis_make_scratch)
  trap 'server_exec "$container" rm -rf "$scratch"' EXIT
  server_exec -i "$container" sh -c 'cat > "$0/dump.rdb"' "$scratch" < "$2/dump"
  before=$(redis_check_file "$scratch/dump.rdb")
  # A scan makes the server forget the keys that have expired.
  for database in $(redis_info keyspace | sed -n '/,expires=0,/d; s/^db\([0-9]*\):.*/\1/p'); do
    redis_cli -n "$database" --scan > /dev/null
  done
  server=$(redis_count_keys)
  dump=$(redis_check_file "$scratch/dump.rdb")
  # Keys expire meanwhile, so the dump had each number between its two counts at some moment.
  if [ "${server% *}" -le "${before% *}" ] && [ "${server% *}" -ge "${dump% *}" ]; then
    dump="${server% *} ${dump#* }"
  fi
  printf 'dump\t%s\t%s\n' "${dump% *}" "$(echo "$dump" | cksum | cut -d ' ' -f 1)"
  printf 'server\t%s\t%s\n' "${server% *}" "$(echo "$server" | cksum | cut -d ' ' -f 1)"
)
