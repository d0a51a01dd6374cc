# Called as what it is to do, with a stack: $1 its folder, $2 its project's name, $3 its Compose files, joined by colons. The last two may be empty.
cd "$1" 2>/dev/null || { echo "there is no folder $1" >&2; exit 3; }
d=$(pwd -P) n=$2
[ -z "$3" ] || export COMPOSE_FILE="$3"
shift 3
if docker compose version >/dev/null 2>&1; then v=2; c() { docker compose "$@"; }
elif command -v docker-compose >/dev/null; then v=1; c() { docker-compose "$@"; }
else echo "Docker Compose is missing: install docker-compose-plugin, or docker-compose" >&2; exit 4; fi
# With another name than before, Compose would begin with empty volumes. The containers know the one that was given with -p.
if [ -z "$n" ]; then
  n=$(docker ps -a --filter "label=com.docker.compose.project.working_dir=$d" --format '{{.Label "com.docker.compose.project"}}') || exit 4
  n=$(printf '%s\n' "$n" | sort -u)
  [ "$(printf '%s\n' "$n" | wc -l)" = 1 ] || n=
fi
[ -n "$n" ] || [ $v = 1 ] || n=$(c config 2>/dev/null | sed -n 's/^name: //p' | head -n 1)
if [ -z "$n" ]; then
  n=$(sed -n "s/^COMPOSE_PROJECT_NAME=[\"']*\([^\"']*\).*/\1/p" .env 2>/dev/null | tail -n 1)
  n=$(printf %s "${n:-${d##*/}}" | tr '[:upper:]' '[:lower:]' | sed 's/[^-_a-z0-9]//g; s/^[-_]*//')
fi
export COMPOSE_PROJECT_NAME="$n"
ids() { docker ps -aq --no-trunc --filter "label=com.docker.compose.project=$n" --filter label=com.docker.compose.oneoff=False; }

# The hash of each service, as its container has it: with what its `env_file` says. From 2.22 on, `config --hash` leaves that out.
hashes() { [ $v = 1 ] || { r=$(c config 2>/dev/null) && printf '%s\n' "$r" | c -f - config --hash '*' 2>/dev/null; }; }
# Where Compose found a container as its file says although their hashes differ: service, hash of the file, hash of the container.
same=/var/lib/runbook-compose/$n.same

# What the files say, without anything that may be a secret: environments, commands and options stay here.
config() {
{ { { COMPOSE_PROFILES='*' c config 2>&3 3>&- 4>&- || echo 'failed: true'; } | awk '
/^failed: / { print; next }
/^[^ ]/ { top = $1; sub(/:.*/, "", top); on = top ~ /^(services|volumes|secrets|configs)$/; if (on) print; next }
!on { next }
/^  [^ ]/ { print; key = ""; next }
/^    [^ -]/ {
  key = $1; sub(/:.*/, "", key); head = "    " key ":"
  if (key == "driver_opts") print head " true"
  else if (top == "services" && key ~ /^(volumes|build|deploy)$/) print head
  else if (top == "services" ? key == "scale" : key ~ /^(name|external|file)$/) print
  next
}
key == "volumes" || key == "external" { print }
key == "build" && /^      context:/ { print }
key == "deploy" && /^      replicas:/ { print }' >&4; } 3>&1 | said; } 4>&1
}

# Of what Compose complains about, the lines that quote no values.
said() {
sed -n -e 's/.*The [\\"]*\([A-Za-z_][A-Za-z0-9_]*\)[\\"]* variable is not set.*/unset \1/p' -e t \
  -e 's/ interpolating .* in service / in service /' \
  -e '/ot found/b p' -e '/no such file/b p' -e '/ouldn.t find/b p' -e '/an.t find a suitable/b p' -e '/no configuration file/b p' \
  -e '/multiple config files/b p' -e '/yaml: line/b p' -e '/, line [0-9]*, column/b p' -e '/missing a value/b p' -e '/Missing mandatory/b p' \
  -e '/nsupported config option/b p' -e '/ not allowed/b p' -e '/any of the regexes/b p' -e '/undefined/b p' -e '/ermission denied/b p' -e d -e ': p' -e p | sort -u >&2
}

# Files that the Compose files name, and which their resolved form no longer has.
named() {
awk '
function out(s) {
  sub(/[ \t]+#.*/, "", s); gsub(/^[][ \t"\047]+|[][ \t"\047,]+$/, "", s)
  if (s != "" && s !~ /[$:]/) print s
}
{ match($0, /^ */); i = RLENGTH }
on && NF && (i < at || i == at && $0 !~ /^ *-/) { on = 0 }
match($0, /^ *(- *)?(env_file|include|extends) *:/) {
  rest = substr($0, RSTART + RLENGTH)
  if (rest ~ /[^ \t]/) { n = split(rest, all, ","); for (j = 1; j <= n; j++) out(all[j]) }
  else { on = 1; at = i }
  next
}
on {
  line = $0; sub(/^ *(- *)?/, "", line)
  if (line ~ /^(path|file|env_file) *:/) { sub(/^[a-z_]* *:/, "", line); out(line) } else if ($0 ~ /^ *-/) out(line)
}' "$@" 2>/dev/null | while read -r p; do
  case $p in /*) ;; *) p=$d/$p ;; esac
  [ ! -f "$p" ] || printf '%s\n' "$(cd "${p%/*}" && pwd -P)/${p##*/}"
done | sort -u
}

case $0 in
config)
  printf 'project: "%s"\nfolder: "%s"\n' "$n" "$d"
  config
  f=$COMPOSE_FILE
  [ -n "$f" ] || f=$(sed -n "s/^COMPOSE_FILE=[\"']*\([^\"']*\).*/\1/p" .env 2>/dev/null | tail -n 1)
  if [ -z "$f" ]; then
    s='compose.yaml compose.yml docker-compose.yml docker-compose.yaml'
    [ $v = 2 ] || s='docker-compose.yml docker-compose.yaml compose.yml compose.yaml'
    for f in $s; do [ ! -e "$f" ] || break; done
    for o in "${f%.*}.override.yml" "${f%.*}.override.yaml"; do [ ! -e "$o" ] || f=$f:$o; done
  fi
  echo files:
  IFS=:
  for p in $f; do case $p in /*) ;; *) p=$d/$p ;; esac; printf '  - "%s"\n' "$p"; done
  # shellcheck disable=SC2086 # Each is a file.
  more=$(named $f)
  IFS='
'
  # What an included file names.
  # shellcheck disable=SC2086 # Each line is a file.
  [ -z "$more" ] || { printf '%s\n' "$more"; named $more; } | sort -u | sed 's/.*/  - "&"/' ;;
containers)
  i=$(ids) || exit
  # shellcheck disable=SC2086 # Each id is a word.
  [ -z "$i" ] || docker inspect --format '{"service":{{json (index .Config.Labels "com.docker.compose.service")}},"name":{{json .Name}},"running":{{.State.Running}},"image":{{json .Config.Image}},"id":{{json .Image}},"set":[{{range .Config.Env}}{{$k := index (split . "=") 0}}{{if eq $k "PGDATA" "PG_MAJOR" "MARIADB_VERSION" "MYSQL_VERSION" "MYSQL_MAJOR" "REDIS_VERSION" "VALKEY_VERSION" "MONGO_VERSION" "INFLUXDB_VERSION" "COUCHDB_VERSION" "CLICKHOUSE_VERSION" "NEO4J_EDITION" "PROMETHEUS_VERSION"}}{{json .}},{{end}}{{end}}""]}' $i ;;
is-up | is-well)
  # Exit code 1: not yet, and why. 6: it won't be. `is-well` doesn't compare the containers with the files.
  h='' full=''
  if [ "$0" = is-up ]; then
    h=$(c config --hash '*' 2>/dev/null) || { echo "Compose can't read its files"; exit 1; }
    full=$(hashes) || full=
  fi
  i=$(ids) || exit 4
  # shellcheck disable=SC2086 # Each id is a word.
  r=$({ [ -z "$h" ] || printf '%s\n' "$h" | sed 's/^/want /'
  [ -z "$full" ] || printf '%s\n' "$full" | sed 's/^/full /'
  [ -z "$h" ] || sed 's/^/same /' "$same" 2>/dev/null
  [ -z "$i" ] || docker inspect --format 'is {{index .Config.Labels "com.docker.compose.service"}} {{index .Config.Labels "com.docker.compose.config-hash"}} {{.State.Status}} {{if .State.Health}}{{.State.Health.Status}}{{else}}none{{end}} {{.State.ExitCode}} {{or .HostConfig.RestartPolicy.Name "no"}} {{len .HostConfig.PortBindings}} {{.State.StartedAt}}' $i
  } | awk -v only=" $* " '
  function is_wanted(s) { return only ~ /^ *$/ || index(only, " " s " ") }
  $1 == "want" { want[$2] = full[$2] = $3; next }
  $1 == "full" { full[$2] = $3; next }
  $1 == "same" { same[$2 " " $3 " " $4]; next }
  !is_wanted($2) { next }
  { seen[$2] = 1; all = all " " $9 }
  # One that is done with its work, and was not to stay: no check, no port, no restarts.
  $4 == "exited" && $6 == 0 && $7 != "always" && $7 != "unless-stopped" && $5 == "none" && $8 == 0 && only ~ /^ *$/ { next }
  $4 == "exited" && ($7 == "no" || $7 == "") { dead = dead $2 " has ended with exit code " $6 "; "; next }
  $4 != "running" { bad = bad $2 " is " $4 "; "; next }
  $5 != "none" && $5 != "healthy" { bad = bad $2 " is " $5 "; "; next }
  $2 in want && want[$2] != $3 && full[$2] != $3 && !(($2 " " full[$2] " " $3) in same) { bad = bad $2 " is not as its file says; " }
  END {
    n = split(only, all_wanted, " ")
    for (i = 1; i <= n; i++) want[all_wanted[i]]
    for (s in want) if (is_wanted(s) && !(s in seen)) gone = gone " " s
    if (dead != "") print "6 " dead bad; else if (bad != "") print "1 " bad; else if (gone != "") print "4" gone; else print "0" all
  }')
  case $r in
  4*)
    # Nobody waits for a service that is scaled to nothing.
    r=$(config | awk -v gone="${r#4} " '
    /^  [^ ]/ { s = $1; sub(/:$/, "", s) }
    /^ +(scale|replicas): 0$/ { sub(" " s " ", " ", gone) }
    END { if (gone ~ /[^ ]/) print "1 there is no container of" gone; else print 0 }') ;;
  esac
  echo "${r#* }"
  exit "${r%% *}" ;;
is-down)
  [ -z "$(docker ps -q --filter "label=com.docker.compose.project=$n")" ] ;;
others)
  # The services that run, besides those that are named.
  s=$(docker ps --filter "label=com.docker.compose.project=$n" --filter label=com.docker.compose.oneoff=False --format '{{.Label "com.docker.compose.service"}}') || exit 4
  printf '%s\n' "$s" | sort -u | grep -vxF "$(printf '%s\n' "$@")" | grep . || : ;;
up)
  c up -d "$@" || exit
  # It has just compared them itself, so its word counts for more than the hashes.
  h=$(c config --hash '*' 2>/dev/null) i=$(ids) full=$(hashes) || full=
  [ -n "$h" ] && [ -n "$i" ] || exit 0
  # shellcheck disable=SC2086 # Each id is a word.
  r=$({ printf '%s\n' "$h" "$full" | sed 's/^/want /'
  docker inspect --format '{{index .Config.Labels "com.docker.compose.service"}} {{index .Config.Labels "com.docker.compose.config-hash"}}' $i
  } | awk -v only=" $* " '
  $1 == "want" && NF == 3 { full[$2] = $3; known[$2 " " $3]; next }
  $1 in full && !(($1 " " $2) in known) && (only ~ /^ *$/ || index(only, " " $1 " ")) { print $1, full[$1], $2 }' | sort -u)
  [ -z "$r" ] || { mkdir -p "${same%/*}" && printf '%s\n' "$r" >> "$same"; } ;;
back | down)
  # Those that ran before go on.
  if [ $# -gt 0 ]; then
    s=$(docker ps --filter "label=com.docker.compose.project=$n" --format '{{.Label "com.docker.compose.service"}}' | sort -u | grep -vxF "$(printf '%s\n' "$@")")
    # shellcheck disable=SC2086 # Each name is a word.
    [ -z "$s" ] || c stop $s
    exit
  fi
  # The next `up` makes new volumes in place of those without a name, and nobody finds the old ones: then the containers stay.
  i=$(ids)
  export COMPOSE_PROFILES='*'
  # shellcheck disable=SC2086 # Each id is a word.
  if [ -n "$i" ] && docker inspect --format '{{range .Mounts}}{{.Type}} {{.Name}}{{"\n"}}{{end}}' $i | grep -qE '^volume [0-9a-f]{64}$'; then c stop; else c down; fi ;;
esac
