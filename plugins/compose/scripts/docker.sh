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

look_docker() { docker info --format '{"id":{{json .ID}},"root":{{json .DockerRootDir}}}'; }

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
    "health":"{{if .State.Health}}{{.State.Health.Status}}{{end}}",
    "mounts":{{json .Mounts}},"networks":{{json .NetworkSettings.Networks}},
    {{with .HostConfig}}"restart":{{json .RestartPolicy.Name}},"auto_remove":{{.AutoRemove}},
    "ports":{{len .PortBindings}},"devices":{{json .Devices}},"volumes_from":{{json .VolumesFrom}},
    "sources":[{{range .Mounts}}{{json .Source}},{{end}}{{range .Binds}}{{json .}},{{end}}""],
    "network_mode":{{json .NetworkMode}},"pid_mode":{{json .PidMode}},"ipc_mode":{{json .IpcMode}}{{end}}}' --all
}

look_images() {
  inspect_all image '{"id":{{json .ID}},"tags":{{json .RepoTags}},"digests":{{json .RepoDigests}},"bytes":{{.Size}},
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
  grep -lxE "$1" /proc/[0-9]*/comm 2> /dev/null | sed 's/comm$/cgroup/' | xargs -r grep -ohE '[0-9a-f]{64}' | sort -u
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
  # Docker lists an image before its layers are on disk.
  for folder in "$(docker info --format '{{.DockerRootDir}}')" /var/lib/containerd; do
    [ ! -d "$folder" ] || sync -f "$folder"
  done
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

# pin_image SOURCE TAG: lets TAG stand for SOURCE until the job ends.
pin_image() {
  printf '%s %s\n' "$(docker image inspect --format '{{.ID}}' "$2")" "$2" >> "$scratch.pins"
  trap 'xargs -L 1 docker tag < "$scratch.pins"' EXIT
  trap 'exit 143' HUP INT TERM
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

# post_to_docker PATH FILE: sends a request to Docker's API, which cancels it if our side is closed before the answer.
# shellcheck disable=SC2094 # The first half only waits for the answer.
post_to_docker() {
  : > "$scratch.answer"
  {
    printf 'POST %s HTTP/1.0\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n' "$1" "$(wc -c < "$2")"
    cat "$2"
    until [ -s "$scratch.answer" ]; do sleep 0.05; done
  } | { docker system dial-stdio || :; echo; } > "$scratch.answer"
  grep -q '^HTTP/1.. 201' "$scratch.answer" || fail "Docker refuses: $(grep -e '^HTTP' -e '^{' "$scratch.answer")"
}

# connect_network NETWORK CONTAINER OPTION...
connect_network() { docker network connect "$@" 2> "$scratch" || grep -q already "$scratch" || fail "$(cat "$scratch")"; }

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
  printf '%s %s\n' "$1" "$2" >> "$notes/held"
  sync "$notes/held"
  trap release_containers EXIT
  trap 'exit 143' HUP INT TERM
  docker "$1" "$2" > /dev/null
}

release_containers() {
  [ -e "$notes/held" ] || return 0
  stuck=
  while read -r how name; do
    [ "$how" != pause ] || docker unpause "$name" > /dev/null 2>&1 || :
    docker start "$name" > /dev/null || stuck="$stuck $name"
  done < "$notes/held"
  rm "$notes/held"
  [ -z "$stuck" ] || fail "these containers were stopped for the backup, and don't start again:$stuck"
}
