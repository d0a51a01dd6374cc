# shellcheck shell=sh
# shellcheck disable=SC2154 # The functions of helpers.sh set `marker`.
# Forms of starting containers, and of connecting them.

form_docker_run() {
  folder "/srv/$NAME.files"
  token=hush-$(unique)
  docker run -d --name "$NAME" --restart always -e "TOKEN=$token" -l owner=ann -p 127.0.0.1:9443:443 \
    -v "${NAME}_data:/data" -v "/srv/$NAME.files:/files" "$REGISTRY/declaring:1"
  mark "$NAME" /data /files /declared
  fact "$token" variable "$NAME" TOKEN
  fact 'always ann' docker inspect -f '{{.HostConfig.RestartPolicy.Name}} {{.Config.Labels.owner}}' "$NAME"
  fact 127.0.0.1:9443 docker port "$NAME" 443
}

form_stopped_container() {
  docker run -d --name "$NAME" --network none -v "${NAME}_data:/data" "$REGISTRY/busy:1"
  write_marker "$NAME" /data
  docker stop "$NAME"
  fact "$marker" sh -c "docker cp $NAME:/data/$marker - | tar -xO"
}

# Portainer runs Compose in its own container, so the labels name files that the host doesn't have.
form_portainer() {
  folder /data/compose/7 "/srv/$NAME.files"
  cd /data/compose/7 || exit
  token=hush-$(unique)
  cat > docker-compose.yml << F
services:
  app:
    image: $REGISTRY/busy:1
    environment: { TOKEN: "\${TOKEN}" }
    volumes: ["data:/data", "/srv/$NAME.files:/files"]
volumes:
  data:
F
  echo "TOKEN=$token" > stack.env
  up -p "$NAME" --env-file stack.env
  cd / || exit
  sudo rm -r /data/compose/7
  mark "$NAME-app-1" /data /files
  fact "$token" variable "$NAME-app-1" TOKEN
  fact found inside "$NAME-app-1" sh -c 'ping -c 1 app > /dev/null && echo found'
}

form_variables_of_the_shell() {
  folder "$HOME" "$HOME/$NAME.config" "/srv/$NAME.appdata"
  stack << F
services:
  app: { $APP, environment: { TOKEN: "\${TOKEN}" }, volumes: ["\${APPDATA}:/data", "~/$NAME.config:/config"] }
F
  export TOKEN APPDATA="/srv/$NAME.appdata"
  TOKEN="hush-$(unique) \$HOME 'and' \"more\""
  up
  fact "$TOKEN" variable "$NAME-app-1" TOKEN
  mark "$NAME-app-1" /data /config
}

# Three stacks lie side by side: one still runs after `ps`, one is stopped, and one is down.
form_down_and_stopped() {
  for state in ps stop down; do
    stack "$NAME$state" << F
services:
  app: { image: $REGISTRY/busy:1, network_mode: none, volumes: ["./files:/files", "data:/data"] }
volumes:
  data:
F
    up
    for place in /files /data; do
      write_marker "$NAME$state-app-1" "$place"
      fact "$marker" once "$PWD" app cat "$place/$marker"
    done
    $COMPOSE "$state"
  done
}

form_profiles() {
  stack << F
services:
  app: { $APP, volumes: ["./data:/data"] }
  used: { $APP, profiles: [used], volumes: ["./used:/data"] }
  tool: { $APP, profiles: [tools], volumes: ["./tooldata:/data", "tools:/tools"] }
volumes:
  tools:
F
  up --profile used
  mark "$NAME-app-1" /data
  mark "$NAME-used-1" /data
}

form_external_network() {
  docker network create --subnet 10.213.7.0/24 --gateway 10.213.7.254 "${NAME}proxy"
  stack << F
services:
  app:
    image: $REGISTRY/busy:1
    networks: { ${NAME}proxy: { ipv4_address: 10.213.7.53 } }
    volumes: ["./data:/data"]
networks:
  ${NAME}proxy: { external: true }
F
  up
  mark "$NAME-app-1" /data
  fact 10.213.7.53 inside "$NAME-app-1" hostname -i
  same inside "$NAME-app-1" sh -c 'ip route | grep "default via 10.213.7.254" | cut -d " " -f 3'
}

# share_a_network CONTAINER CONTAINER: prints "shared" if both are in one network namespace.
share_a_network() {
  namespace=$(inside "$1" readlink /proc/self/ns/net)
  [ "${namespace:?}" = "$(inside "$2" readlink /proc/self/ns/net)" ] && echo shared
}

# The VPN is last in the alphabet, both in its stack and among the stacks.
form_network_of_a_container() {
  stack "${NAME}z" << F
services:
  app: { image: $REGISTRY/busy:1, network_mode: "service:vpn" }
  vpn: { image: $REGISTRY/busy:1, volumes: ["./keys:/keys"] }
F
  up
  stack "${NAME}a" << F
services:
  app: { image: $REGISTRY/busy:1, network_mode: "container:${NAME}z-vpn-1", volumes: ["./data:/data"] }
F
  up
  mark "${NAME}z-vpn-1" /keys
  mark "${NAME}a-app-1" /data
  fact shared share_a_network "${NAME}z-app-1" "${NAME}z-vpn-1"
  fact shared share_a_network "${NAME}a-app-1" "${NAME}z-vpn-1"
}

# The tag has moved on between the starts of two stacks.
form_two_images_under_one_tag() {
  for version in 1 2; do
    docker pull "$REGISTRY/twin:$version"
    docker tag "$REGISTRY/twin:$version" "$REGISTRY/twin:1"
    stack "$NAME$version" << F
services:
  app: { image: $REGISTRY/twin:1, network_mode: none, volumes: ["./data:/data"] }
F
    up
    mark "$NAME$version-app-1" /data
    same docker inspect -f '{{.Image}}' "$NAME$version-app-1"
  done
  docker rmi "$REGISTRY/twin:2"
}
