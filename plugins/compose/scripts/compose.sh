# Runs Docker Compose. Most functions take the project's folder, and then Compose's options for the project.
# shellcheck disable=SC2154 # jobs.sh sets $scratch.

# Sets `$compose_plugin` if it's in one of the usual folders, which are in Docker's order.
look_has_compose_plugin() {
  for plugins in "${DOCKER_CONFIG:-$HOME/.docker}" /usr/local/lib/docker /usr/local/libexec/docker /usr/lib/docker \
    /usr/libexec/docker; do
    compose_plugin=$plugins/cli-plugins/docker-compose
    [ ! -x "$compose_plugin" ] || return 0
  done
  compose_plugin=
  docker compose version > /dev/null 2>&1
}

look_compose_is_installed() {
  command -v docker && { look_has_compose_plugin || command -v docker-compose; }
}

run_compose() (
  cd "$1" 2> /dev/null || fail "there is no folder $1"
  shift
  if look_has_compose_plugin; then
    # Reading files needs no Docker, which would start the plugin twice.
    case "$compose_plugin $* " in /*' config '*) exec "$compose_plugin" "$@" ;; *) exec docker compose "$@" ;; esac
  fi
  command -v docker-compose > /dev/null || fail "Docker Compose is missing: install docker-compose-plugin"
  # Compose 1 has no such option, and only pulls what is missing.
  for word; do
    shift
    case $word in --pull=*) docker-compose up --help | grep -qe '--pull ' || continue ;; esac
    set -- "$@" "$word"
  done
  exec docker-compose "$@"
)

# Runs Compose, and shows its messages meanwhile.
run_compose_live() {
  { code=0; run_compose "$@" 2>&1 || code=$?; echo "$code" > "$scratch.code"; } | tee "$scratch" >&3
  [ "$(cat "$scratch.code")" = 0 ] || fail "$(tail -n 4 "$scratch")"
}

# Lets the following calls of the job see the services of all profiles.
look_at_all_profiles() { export COMPOSE_PROFILES='*'; }

# look_for_ciphertext FOLDER FILE...: those of the files that are encrypted with sops.
look_for_ciphertext() (
  cd "$1" 2> /dev/null || return 0
  shift
  for file; do
    if [ -f "$file" ] && grep -qs '^[^#]*ENC\[AES256_GCM,' -- "$file"; then realpath -s -- "$file"; fi
  done
)

# look_encrypted_variables FOLDER OPTION...: the project's files with variables that are encrypted with sops.
look_encrypted_variables() (
  folder=$1 default=''
  shift
  for option; do
    shift
    case $option in
      --env-file=*) set -- "$@" "${option#*=}" ;;
      --project-directory=*) default=${option#*=}/.env ;;
      --file=*) default=${default:-$(dirname -- "${option#*=}")/.env} ;;
    esac
  done
  [ $# != 0 ] || set -- .env "$default"
  look_for_ciphertext "$folder" "$@"
)

# Runs Compose with its output in $scratch. Of its complaints, only lines that quote no values are passed on.
ask_compose() {
  code=0
  run_compose "$@" > "$scratch" 2> "$scratch.said" || code=$?
  sed -n 's/.*The [\\"]*\([A-Za-z_][A-Za-z0-9_]*\)[\\"]* variable is not set.*/#unset \1/p' "$scratch.said"
  [ "$code" != 0 ] || return 0
  unreadable=$(sed -n 's/^failed to [a-z]* \(\/[^:]*\): .*/\1/p' "$scratch.said" | head -n 1)
  { look_encrypted_variables "$@"; look_for_ciphertext "$1" "$unreadable"; } | sort -u |
    sed 's/$/ is encrypted with sops: decrypt it with an input `from = { sops = "FILE" }` and core\/file/' >&2
  sed 's/ interpolating .* in service / in service /' "$scratch.said" | grep -E -e 'ot found|no such file|is missing' \
    -e 'ouldn.t find|an.t find a suitable|no configuration file|multiple config files|there is no folder' \
    -e 'yaml: line|, line [0-9]*, column|missing a value|Missing mandatory|nsupported config option| not allowed' \
    -e 'any of the regexes|undefined|ermission denied' >&2 || echo "\`docker compose config -q\` there says why" >&2
  return "$code"
}

# Prints the resolved files, without what may be secret: environments, commands and options.
look_config() {
  ask_compose "$@" config
  look_encrypted_variables "$@" | sed 's/^/#sops-file /'
  awk '
    /^name: / { print; next }
    /^[^ ]/ { section = $1; is_shown = section ~ /^(services|volumes|secrets|configs):$/ }
    !is_shown { next }
    /^(  )?[^ ]/ { print; key = ""; name = $1; gsub(/[":]/, "", name); next }
    key == "environment:" && /^      [^ ]*: .?ENC\[AES256_GCM,/ { print "#sops-service " name }
    /^    [^ -]/ {
      key = $1
      if (key == "driver_opts:") print "    driver_opts: true"
      else if (section != "services:") { if (key ~ /^(name|external|file):$/) print }
      else if (key ~ /^(volumes|deploy|depends_on):$/) print "    " key
      else if (key ~ /^(scale|image):$/) print
      next
    }
    key ~ /^(volumes|external|depends_on):$/ { print }
    key == "deploy:" && /^      replicas:/ { print }' "$scratch"
}

# Prints each service with the hash that Compose puts on its containers.
look_hashes() {
  ask_compose "$@" config --hash '*'
  cat "$scratch"
}

# look_resolved_hashes PROJECT FOLDER OPTION...: the hashes with the variables of `env_file`, which some versions of
# `config --hash` leave out.
look_resolved_hashes() {
  project=$1
  shift
  ask_compose "$@" config
  run_compose "$1" --project-name="$project" --file=- config --hash '*' < "$scratch" 2> /dev/null
}

# look_interpolated TEXT FOLDER OPTION...: the Compose file TEXT, with the values of its variables.
look_interpolated() {
  text=$1
  shift
  printf '%s\n' "$text" | run_compose "$@" --file=- config 2> /dev/null
}

# look_defaults FOLDER: what decides the project's name and files, if no option does.
look_defaults() {
  cd "$1" 2> /dev/null || fail "there is no folder $1"
  printf 'FOLDER=%s\n' "$(pwd -P)"
  grep -saE '^(export +)?COMPOSE_(PROJECT_NAME|FILE)=' .env || :
  env | grep -E '^COMPOSE_(PROJECT_NAME|FILE)=' || :
  for file in compose.*ml docker-compose.*ml; do [ ! -f "$file" ] || printf 'FOUND=%s\n' "$file"; done
}

# look_named_files FILE: the values of the keys in a Compose file that name other files, each after its key.
look_named_files() {
  awk '
    /^[ \t]*#/ || !/[^ \t\r]/ { next }
    { match($0, /^ */); indent = RLENGTH }
    block != "" && (indent < block_indent || indent == block_indent && !/^ *-/) { block = "" }
    block != "" { if (!/:\/\//) print block "\t" $0; next }
    {
      rest = $0
      while (match(rest, /(^[^A-Za-z0-9]*|[{,] *)(env_file|include|extends|build|context) *: */)) {
        key = substr(rest, RSTART, RLENGTH); gsub(/[^a-z_]/, "", key)
        rest = substr(rest, RSTART + RLENGTH)
        if (rest ~ /^(#.*)?\r?$/) { if (key !~ /build|context/) { block = key; block_indent = indent }; break }
        if (key == "build" && rest ~ /^[{]/) continue
        if (rest ~ /^[[{]/) match(rest, /^([$][{][^}]*[}]|[^]}])*/); else match(rest, /^([$][{][^}]*[}]|[^,}])*/)
        if (substr(rest, 1, RLENGTH) !~ /:\/\//) print key "\t" substr(rest, 1, RLENGTH)
      }
    }' "$1"
}

# look_for_compose_files FOLDER...: the Compose files in these folders, and up to two levels below.
look_for_compose_files() {
  find -H "$@" -maxdepth 3 -xdev -mindepth 1 \( -name '.*' -o -name node_modules \) -prune -o -type f \
    \( -name 'compose.y*ml' -o -name 'docker-compose.y*ml' \) -print 2> /dev/null || :
}

# keep_services PROJECT SERVICE...: stops the project's other services.
keep_services() {
  others=$(look_other_services "$@")
  for service in $others; do
    ids=$(docker ps --quiet --filter "label=com.docker.compose.project=$1" \
      --filter "label=com.docker.compose.service=$service")
    # shellcheck disable=SC2086 # Each id is a word.
    stop_containers $ids
  done
}

# look_other_services PROJECT SERVICE...: the project's other services that run.
look_other_services() {
  docker ps --filter "label=com.docker.compose.project=$1" \
    --filter label=com.docker.compose.oneoff=False --format '{{.Label "com.docker.compose.service"}}' > "$scratch"
  shift
  sort -u "$scratch" | grep -vxF "$(printf '%s\n' "$@")" || [ $? = 1 ]
}

# take_down PROJECT FOLDER OPTION...: removes the project's containers. If one has a volume without a name, which
# nobody would find again, they are only stopped.
take_down() {
  project=$1
  shift
  look_at_all_profiles
  docker ps --all --no-trunc --filter "label=com.docker.compose.project=$project" --format '{{.Mounts}}' > "$scratch"
  if grep -qE '(^|,)[0-9a-f]{64}(,|$)' "$scratch"; then run_compose "$@" stop; else run_compose "$@" down; fi
}
