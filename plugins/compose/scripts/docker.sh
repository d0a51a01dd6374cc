# Asks Docker, and creates its objects. Environments, commands and volume options may be secret, and stay on the host.
# shellcheck disable=SC2016,SC2154 # Go templates have variables of their own; jobs.sh sets $scratch.

# inspect_all KIND FORMAT OPTION...: describes all objects of a kind. One may vanish meanwhile, so it tries again.
inspect_all() {
  kind=$1 format=$2
  shift 2
  for attempt in first second last; do
    ids=$(docker "$kind" ls --quiet "$@")
    [ -n "$ids" ] || return 0
    # shellcheck disable=SC2086 # Each id is a word.
    if docker "$kind" inspect --format "$format" $ids > "$scratch"; then break; fi
    [ "$attempt" != last ]
  done
  cat "$scratch"
}

look_docker() {
  docker info --format '{"id":{{json .ID}},"root":{{json .DockerRootDir}},"machine":{{json .Architecture}},
    "store":{{json .DriverStatus}}}'
}

look_containers() {
  labels=
  for label in project service container-number oneoff config-hash depends_on \
    project.working_dir project.config_files project.environment_file; do
    labels="$labels\"$label\":{{json (index .Config.Labels \"com.docker.compose.$label\")}},"
  done
  inspect_all container '{'"$labels"'"id":{{json .ID}},"name":{{json .Name}},"created":{{json .Created}},
    "orchestrator":"{{if index .Config.Labels "com.docker.swarm.task.id"}}Swarm
      {{- else if index .Config.Labels "io.kubernetes.pod.name"}}Kubernetes{{end}}",
    "image":{{json .Config.Image}},"image_id":{{json .Image}},"hostname":{{json .Config.Hostname}},
    "status":{{json .State.Status}},"exit_code":{{.State.ExitCode}},"started":{{json .State.StartedAt}},
    "restarts":{{.RestartCount}},"exposed":{{json .Config.ExposedPorts}},
    "health":"{{if .State.Health}}{{.State.Health.Status}}{{end}}",
    "mounts":{{json .Mounts}},"networks":{{json .NetworkSettings.Networks}},
    {{with .HostConfig}}"restart":{{json .RestartPolicy.Name}},"auto_remove":{{.AutoRemove}},
    "ports":{{len .PortBindings}},"devices":{{json .Devices}},"volumes_from":{{json .VolumesFrom}},
    "bindings":{{json .PortBindings}},"requests":{{json .DeviceRequests}},"runtime":{{json .Runtime}},
    "sources":[{{range .Mounts}}{{json .Source}},{{end}}{{range .Binds}}{{json .}},{{end}}""],
    "network_mode":{{json .NetworkMode}},"pid_mode":{{json .PidMode}},"ipc_mode":{{json .IpcMode}}{{end}}}' --all
}

look_images() {
  inspect_all image '{"id":{{json .ID}},"tags":{{json .RepoTags}},"digests":{{json .RepoDigests}},"bytes":{{.Size}},
    "architecture":{{json .Architecture}},
    "built_for":"{{with .Config}}{{with .Labels}}{{index . "com.docker.compose.project"}}{{end}}{{end}}",
    "variables":[{{with .Config}}{{range .Env}}{{json (index (split . "=") 0)}},{{end}}{{end}}""]}' --all --no-trunc
}

look_volumes() {
  inspect_all volume '{"name":{{json .Name}},"driver":{{json .Driver}},"path":{{json .Mountpoint}},
    "labels":{{json .Labels}},"has_options":{{if .Options}}true{{else}}false{{end}},
    "type":{{json (index .Options "type")}},"binds":[{{range split (index .Options "o") ","}}
      {{- if eq . "bind" "rbind"}}{{json (index $.Options "device")}},{{end}}{{end}}""]}'
}

look_networks() {
  inspect_all network '{"name":{{json .Name}},"driver":{{json .Driver}},"labels":{{json .Labels}},
    "options":{{json .Options}},"subnets":{{json .IPAM.Config}},"ipv6":{{.EnableIPv6}},"internal":{{.Internal}},
    "attachable":{{.Attachable}},"scope":{{json .Scope}}}' --filter type=custom
}

look_clock() { date +%s.%N; }

# look_processes CONTAINER: the names of its programs.
look_processes() { docker top "$1" -o pid,comm; }

# look_containers_running PATTERN: the ids of the containers in which a program with such a name runs.
look_containers_running() {
  processes_named "$1" | sed 's|$|/cgroup|' | xargs -r grep -sohE '[0-9a-f]{64}' | sort -u
}

# look_containers_of PATTERN: the same for those in which it's the first process, or the child of Docker's init.
look_containers_of() {
  for process in $(processes_named "$1"); do
    parent=/proc/$(awk '/^PPid/ { print $2 }' "$process/status")
    if grep -qE '^NSpid:.*[[:space:]]1$' "$process/status" || grep -qxE 'docker-init|tini|dumb-init' "$parent/comm"; then
      grep -ohE '[0-9a-f]{64}' "$process/cgroup" || :
    fi
  done 2> /dev/null | sort -u
}

# list_containers OPTION FILTER...: the names of the containers that match any of the filters. A filter is `name=X`,
# `project=X`, or `project=X service=Y`.
list_containers() {
  project='project={{.Label "com.docker.compose.project"}}'
  docker ps "$1" --format "name={{.Names}};$project;$project "'service={{.Label "com.docker.compose.service"}}' \
    > "$scratch"
  shift
  FILTERS=$(printf '%s;' "$@") awk -F ';' '
    BEGIN { for (i = split(ENVIRON["FILTERS"], filters); i > 0; i--) wanted[filters[i]] }
    $1 in wanted || $2 in wanted || $3 in wanted { print substr($1, 6) }' "$scratch" | sort
}

look_running() { list_containers --all=false "$@"; }

look_existing() { list_containers --all "$@"; }

# save_settings FOLDER: writes a file for each container, and for each volume with options, to create it from.
save_settings() {
  mkdir -p "$1"
  inspect_all container '{{.Name}}.container {{json .Config}}{{println}}{{.Name}}.container {{json .HostConfig}}' \
    --all > "$1/all"
  inspect_all volume '{{if .Options}}/{{.Name}}.volume {{json .Options}}{{end}}' >> "$1/all"
  FOLDER=$1 awk '/^\// { file = ENVIRON["FOLDER"] $1; print substr($0, length($1) + 2) >> file; close(file) }' "$1/all"
  rm "$1/all"
  [ ! -f /etc/docker/daemon.json ] || cp /etc/docker/daemon.json "$1/"
}

# pull_image SOURCE FALLBACK TAG: FALLBACK is pulled if SOURCE can't be. It and TAG may be empty.
pull_image() {
  progress "pulling $1"
  note_state new "image:$1"
  code=0
  if docker pull --quiet "$1"; then
    [ -z "$3" ] || docker tag "$1" "$3" || code=$?
  else
    [ -n "$2" ] && docker pull --quiet "$2" || code=$?
  fi
  flush_images
  note_state 'done' "image:$1"
  return $code
}

# discard_image SOURCE: removes an image whose pull was cut off, unless a container has it. Docker would reuse its
# layers, and only lets go of them as part of a whole image.
discard_image() {
  if docker pull --quiet "$1"; then
    id=$(docker image inspect --format '{{.ID}}' "$1")
    users=$(docker ps --all --quiet --filter "ancestor=$id")
    [ -n "$users" ] || docker image rm --force "$id"
  elif docker image inspect "$1" > /dev/null 2>&1; then
    fail "$1 may be incomplete, and can't be pulled again"
  fi
}

tag_image() { docker tag "$1" "$2"; }

# Undoes pin_image and make_way when the job ends.
put_back_at_exit() {
  touch "$scratch.pins" "$scratch.away"
  trap 'xargs -rL 1 docker tag < "$scratch.pins"; xargs -rL 1 docker network connect < "$scratch.away"' EXIT
  trap 'exit 143' HUP INT TERM
}

# pin_image SOURCE TAG: lets TAG stand for SOURCE until the job ends.
pin_image() {
  printf '%s %s\n' "$(docker image inspect --format '{{.ID}}' "$2")" "$2" >> "$scratch.pins"
  put_back_at_exit
  docker tag "$1" "$2"
}

# create_network NAME OPTION...
create_network() { docker network inspect "$1" > /dev/null 2>&1 || docker network create "$@" > /dev/null; }

create_volume() { docker volume create "$@" > /dev/null; }

# create_volume_with_options FILE MEMBERS: FILE has the options as JSON, and MEMBERS are the rest of the request.
create_volume_with_options() {
  printf '{%s,"DriverOpts":%s}' "$2" "$(cat "$1")" > "$scratch.request"
  post_to_docker /volumes/create "$scratch.request"
}

# create_container NAME FILE CHANGES HOST_CHANGES: creates it from the two lines of JSON that save_settings wrote.
# The changes are members of JSON objects. They come last, so they replace what was saved.
create_container() {
  [ "$(docker container inspect --format '{{.State.Status}}' "$1" 2> /dev/null)" != created ] || return 0
  { IFS= read -r config; IFS= read -r host_config; } < "$2"
  printf '%s,%s,"HostConfig":%s,%s}}' "${config%\}}" "$3" "${host_config%\}}" "$4" > "$scratch.request"
  post_to_docker "/containers/create?name=$1" "$scratch.request"
}

# adopt_container NAME IMAGE FOLDER BINDS CHANGES: the same from Docker's own records. Each further bind ends with a comma,
# and each change to the host's settings begins with one.
adopt_container() {
  docker image inspect -- "$2" > /dev/null 2>&1 || pull_image "$2" '' ''
  config=$(sed -n 's/},"Image":"sha256:.*/}/; s/^[^\n]*,"Config":{"Hostname"/{"Hostname"/p' "$3/config.v2.json")
  host_config=$(sed 's/^{"Binds":null/{"Binds":[]/' "$3/hostconfig.json")
  rest=${host_config#'{"Binds":['} binds=$4
  [ -n "$config" ] && [ "$rest" != "$host_config" ] || fail "Docker's records in $3 have an unknown form"
  case $rest in ]*) binds=${binds%,} ;; esac
  printf '%s\n{"Binds":[%s\n' "$config" "$binds$rest" > "$scratch.settings"
  create_container "$1" "$scratch.settings" "\"AttachStdin\":false${5:+,\"Hostname\":\"\",\"ExposedPorts\":null}" "\"AutoRemove\":false$5"
}

# Takes the arguments of `connect_network`, for a container that may be in that network without them.
rejoin_network() {
  docker network disconnect "$1" "$2" 2> /dev/null || :
  connect_network "$@"
}

# ask_docker FILE: sends a request to Docker's API, which cancels it if our side is closed before the answer.
# shellcheck disable=SC2094 # The first half only waits for the answer.
ask_docker() {
  : > "$scratch.answer"
  { cat "$1"; until [ -s "$scratch.answer" ]; do sleep 0.05; done; } | { docker system dial-stdio || :; echo; } > "$scratch.answer"
}

# post_to_docker PATH FILE
post_to_docker() {
  printf 'POST %s HTTP/1.0\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n' "$1" "$(wc -c < "$2")" |
    cat - "$2" > "$scratch.post"
  ask_docker "$scratch.post"
  grep -q '^HTTP/1.. 201' "$scratch.answer" || fail "Docker refuses: $(grep -e '^HTTP' -e '^{' "$scratch.answer")"
}

# connect_network NETWORK CONTAINER OPTION...
connect_network() { docker network connect "$@" 2> "$scratch" || grep -q already "$scratch" || fail "$(cat "$scratch")"; }

# make_way NETWORK CONTAINER OPTION...: takes a container off a network until the job ends. It then gets another address.
make_way() {
  echo "$*" >> "$scratch.away"
  put_back_at_exit
  docker network disconnect "$1" "$2"
}

# Removes paths from a fetched folder, but not through a link: FOLDER /PATH...
drop_fetched() {
  [ -d "$1" ] && [ ! -L "$1" ] || return 0
  top=$(realpath -- "$1")
  shift
  for inner; do [ "$(realpath -m -- "$top${inner%/*}")" != "$top${inner%/*}" ] || rm -rf -- "$top$inner"; done
}

start_containers() { docker start "$@" > /dev/null; }

stop_containers() { docker stop "$@" > /dev/null; }

# stop_matching FILTER...: stops the containers that match any of the filters.
stop_matching() {
  names=$(look_running "$@")
  # shellcheck disable=SC2086 # Each name is a word.
  [ -z "$names" ] || stop_containers $names
}

# remove_containers FILTER...: removes the containers that match any of the filters. Their volumes stay.
remove_containers() {
  names=$(look_existing "$@")
  # shellcheck disable=SC2086 # Each name is a word.
  [ -z "$names" ] || { stop_containers $names; docker rm $names > /dev/null; }
}

# hold_container stop|pause CONTAINER: until the job ends. A note lets release_containers end it after a crash, too.
hold_container() {
  how=$1
  [ "$1 $(docker inspect --format '{{.HostConfig.RestartPolicy.Name}}' "$2")" != 'stop unless-stopped' ] || how=unless-stopped
  printf '%s %s\n' "$how" "$2" >> "$notes/held"
  sync "$notes/held"
  trap release_containers EXIT
  trap 'exit 143' HUP INT TERM
  # With this policy, Docker itself starts it after a power cut.
  [ "$how" != unless-stopped ] || docker update --restart always "$2" > /dev/null
  docker "$1" "$2" > /dev/null
}

is_removed() { names=$(docker ps --all --format '{{.Names}}') && ! printf '%s\n' "$names" | grep -qxF "$1"; }

# Prints something if an earlier night has left containers stopped or paused.
look_held() { cat "$notes/held" "$notes"/paused-* 2> /dev/null || :; }

release_containers() {
  for token in "$notes"/paused-*; do
    [ ! -e "$token" ] || { xargs docker unpause < "$token" > /dev/null 2>&1 || :; rm -f "$token"; }
  done
  [ -e "$notes/held" ] || return 0
  stuck=
  while read -r how name; do
    [ "$how" != pause ] || docker unpause "$name" > /dev/null 2>&1 || :
    docker start "$name" > /dev/null && { [ "$how" != unless-stopped ] || docker update --restart "$how" "$name" > /dev/null; } ||
      is_removed "$name" || { stuck="$stuck $name"; echo "$how $name"; }
  done < "$notes/held" > "$scratch.stuck"
  # The next night tries them again.
  if [ -z "$stuck" ]; then rm "$notes/held"; else sort -u "$scratch.stuck" > "$notes/held"; fi
  [ -z "$stuck" ] || fail "these containers were stopped for the backup, and don't start again:$stuck"
}

# Makes each Mosquitto in a container write down the messages that it has in memory. Prints `unflushed ID` if one doesn't.
flush_brokers() {
  for process in $(processes_named mosquitto); do
    id=$(docker ps --quiet --no-trunc | grep -m 1 -oFf - "$process/cgroup") || continue
    docker inspect --format '{{range .Mounts}}{{if .RW}}{{println .Source}}{{end}}{{end}}' "$id" > "$scratch.mounts" || continue
    before=$(broker_files '*.db')
    kill -USR1 "${process##*/}" || :
    # It writes NAME.new, and renames that.
    for tick in $(seq 600); do
      sleep 0.1
      [ "$(broker_files '*.db')" = "$before" ] || continue 2
      [ "$tick" -lt 50 ] || [ -n "$(broker_files '*.db.new')" ] || break
    done
    echo "unflushed $id"
  done
}

broker_files() {
  while IFS= read -r mount; do
    find -H "$mount" -maxdepth 3 -type f -name "$1" -printf '%i %C@\n' 2> /dev/null || :
  done < "$scratch.mounts"
}

processes_named() { grep -lxE "$1" /proc/[0-9]*/comm 2> /dev/null | sed 's|/comm$||'; }

# Prints `ID PORT/PROTOCOL ADDRESS` for each socket on which a container's process listens, and `ID` if its processes are visible.
# `call ID PORT/tcp` is the other end of a connection. The network is read through the container's oldest process: that
# of a health check may have ended by then, or still be in the host's network.
look_listeners() {
  grep -oHE '[0-9a-f]{64}' /proc/[0-9]*/cgroup 2> /dev/null | sort -u | sed 's/cgroup:/ /' > "$scratch"
  # shellcheck disable=SC2046 # Each path is a word.
  {
    cat $(sed 's/ .*/stat/' "$scratch") "$scratch" || :
    ls -l /dev/null $(sed 's/ .*/fd/' "$scratch") || :
  } 2> /dev/null | awk '
    function number(hex,   sum, i) {
      for (i = 1; i <= 4; i++) sum = sum * 16 + index("0123456789ABCDEF", substr(hex, i, 1)) - 1
      return sum
    }
    /^[0-9]+ \(.*\) / { path = "/proc/" $1 "/"; sub(/.*\) /, ""); began[path] = $20 + 0 }
    NF == 2 && $1 in began { ids[$1] = $2; if (!($2 in process) || began[$1] < began[process[$2]]) process[$2] = $1 }
    /^\/proc.*fd:$/ { id = ids[substr($0, 1, length($0) - 3)] }
    /socket:\[/ { gsub(/[^0-9]/, "", $NF); owned[id, $NF] }
    END {
      split("tcp tcp6 udp udp6", tables, " ")
      for (id in process) print id
      for (id in process) for (i = 1; i <= 4; i++) {
        while ((getline < (process[id] "net/" tables[i])) > 0)
          if ($4 == (i < 3 ? "0A" : "07") && (id, $10) in owned && split($2, own, ":"))
            print id, number(own[2]) "/" substr(tables[i], 1, 3), own[1]
          else if (i < 3 && $4 != "0A" && split($3, other, ":") == 2 && !called[id, other[2]]++)
            print "call", id, number(other[2]) "/tcp"
        close(process[id] "net/" tables[i])
      }
    }'
}

# Prints what containers may need of this host, as `KIND VALUE`. It also checks whether these devices exist: DEVICE...
look_host() {
  for device; do [ ! -e "$device" ] || printf 'device %s\n' "$device"; done
  for link in /sys/class/net/*; do echo "link ${link##*/}"; done
  sed -n 's/^ *\([^ :]*\):.*/link \1/p' /proc/net/dev
  awk '/32 host/ { print "address", last } { last = $2 }' /proc/net/fib_trie 2> /dev/null || :
  for table in tcp tcp6 udp udp6; do
    awk -v kind=${table%6} '$4 == (kind == "tcp" ? "0A" : "07") { print "socket", kind, $2 }' /proc/net/$table 2> /dev/null || :
  done
  awk '$1 ~ /:|^\/\// { sub(/\/\/[^\/]*@/, "//", $1); print "share", $2, $3, $1 }' /proc/self/mounts
  ! command -v nvidia-container-runtime-hook > /dev/null || echo 'gpu nvidia'
  grep -soE '"[a-z0-9-]+" *:' /etc/docker/daemon.json | sed 's/^"/setting /; s/".*//'
  for config in /root/.docker/config.json /home/*/.docker/config.json; do
    grep -soE '"[^"]*[.:][^"]*" *: *\{' "$config" | sed "s|^\"|login $config |; s/\".*//"
  done
  # Those of guests have another host name.
  for process in $(processes_named 'conmon|rootlesskit'); do
    [ "$(readlink "$process/ns/uts")" != "$(readlink /proc/self/ns/uts)" ] || echo "program $(cat "$process/comm")"
  done
}

# Succeeds if a registry has this image. Docker itself knows which ones are insecure, and its client has the logins.
look_registry_has() {
  printf 'GET /distribution/%s/json HTTP/1.0\r\n\r\n' "$1" > "$scratch.request"
  ask_docker "$scratch.request"
  grep -q '^HTTP/1.. 200' "$scratch.answer" || timeout 60 docker manifest inspect "$1" > /dev/null
}

# look_matches FOLDER PATTERN MOST: counts the files that match, or are in a folder that does. Fails if there may be more.
look_matches() {
  code=0 quit=
  [ "$3" != 1 ] || quit=-quit
  exists "$1" || check_missing "$1"
  { [ ! -d "$1" ] || find -H "$1" ! -type d \( -path "$2" -o -path "$2/*" \) -printf x $quit; } > "$scratch" || code=$?
  head -c "$3" "$scratch" | wc -c
  return $code
}

# look_has_lasting_file PATH DEPTH: succeeds if it finds a file with data, other than a lock.
look_has_lasting_file() { [ -n "$(find -L "$1" -maxdepth "$2" -type f ! -empty ! -name '*pid' ! -name '*lock' -print -quit)" ]; }

# save_image ID OPTION...: makes a snapshot of an image.
save_image() {
  id=$1
  shift
  { docker save "$id" && : > "$scratch.whole"; } | restic backup --json --quiet --stdin --stdin-filename image.tar "$@" > "$scratch"
  snapshot=$(sed -n 's/.*"snapshot_id":"\([0-9a-f]*\)".*/\1/p' "$scratch")
  [ -e "$scratch.whole" ] || { restic forget "$snapshot" > /dev/null 2>&1 || :; exit 1; }
  echo "$snapshot"
}

# Lets the following calls of the job work with the Docker of a sandbox: ENTER_SCRIPT FOLDER
use_sandbox() { enter_script=$1 sandbox=$2; }

in_target() { if [ -n "${sandbox:-}" ]; then sh -c "$enter_script" enter "$sandbox" "$@"; else "$@"; fi; }

# load_image SNAPSHOT ID ALIAS TAG...: loads a saved image. In another image store it has another id, and gets ALIAS.
load_image() {
  snapshot=$1 id=$2 alias=$3
  shift 3
  [ -n "${sandbox:-}" ] || note_state new "image:$id"
  { read_repository dump "$snapshot" /image.tar && : > "$scratch.whole"; } | in_target docker load --quiet > "$scratch"
  loaded=$(sed -n 's/^Loaded image\( ID\)\{0,1\}: //p' "$scratch" | head -n 1)
  if [ -z "$loaded" ] || [ ! -e "$scratch.whole" ]; then fail "Docker has loaded no image"; fi
  [ "$loaded" = "$id" ] || set -- "$alias" "$@"
  for tag; do in_target docker tag "$loaded" "$tag"; done
  [ -n "${sandbox:-}" ] || { flush_images; note_state 'done' "image:$id"; }
}

# name_by_digest REFERENCE: only its registry can give a loaded image its digest, by which Compose would find it.
name_by_digest() { timeout 20 docker pull --quiet "$1" > /dev/null 2>&1 || :; }

# discard_loaded_image SNAPSHOT: the same as discard_image, for one from the backup.
discard_loaded_image() {
  loaded=$(read_repository dump "$1" /image.tar | docker load --quiet | sed -n 's/^Loaded image\( ID\)\{0,1\}: //p')
  users=$(docker ps --all --quiet --filter "ancestor=${loaded:?}")
  [ -n "$users" ] || docker image rm --force "$loaded"
}

# Docker lists an image before its layers are on disk.
flush_images() {
  for folder in "$(docker info --format '{{.DockerRootDir}}')" /var/lib/containerd; do
    [ ! -d "$folder" ] || sync -f "$folder"
  done
}
