# shellcheck shell=sh
# Forms of mounts, and of the files that describe a stack.

form_links() {
  folder "/mnt/big/$NAME"
  marker=$(unique)
  echo "$marker" | sudo tee "/mnt/big/$NAME.conf"
  stack << F
services:
  app: { $APP, volumes: ["./data:/data", "./app.conf:/app.conf:ro"] }
F
  ln -s "/mnt/big/$NAME" data
  ln -s "/mnt/big/$NAME.conf" app.conf
  up
  fact "$marker" inside "$NAME-app-1" cat /app.conf
  mark "$NAME-app-1" /data
}

form_env_file_option() {
  folder "/srv/$NAME.settings" "/srv/$NAME.appdata/vault"
  token=hush-$(unique)
  printf '%s\n' "APPDATA=/srv/$NAME.appdata" "TOKEN=$token" > "/srv/$NAME.settings/global.env"
  stack << F
services:
  app: { $APP, environment: { TOKEN: "\${TOKEN}" }, volumes: ["\${APPDATA}/vault:/data"] }
F
  up --env-file "/srv/$NAME.settings/global.env"
  fact "$token" variable "$NAME-app-1" TOKEN
  same md5sum "/srv/$NAME.settings/global.env"
  mark "$NAME-app-1" /data
}

form_env_file_outside() {
  folder "/opt/$NAME.common"
  token=hush-$(unique)
  echo "TOKEN=$token" > "/opt/$NAME.common/common.env"
  stack << F
services:
  app: { $APP, env_file: ["\${COMMON}/common.env", .env], volumes: ["./data:/data"] }
F
  # The version is meant for another container: this one is no Redis.
  printf '%s\n' "COMMON=/opt/$NAME.common" REDIS_VERSION=9 > .env
  up
  fact "$token" variable "$NAME-app-1" TOKEN
  same md5sum "/opt/$NAME.common/common.env"
  mark "$NAME-app-1" /data
}

form_include() {
  part=/opt/$NAME.part token=hush-$(unique)
  folder "$part"
  cat > "$part/part.yaml" << F
services:
  app: { $APP, env_file: part.env, volumes: ["./\${PLACE}:/data"] }
F
  echo PLACE=files > "$part/.env"
  echo "TOKEN=$token" > "$part/part.env"
  stack << F
include: [$part/part.yaml]
F
  up
  fact "$token" variable "$NAME-app-1" TOKEN
  for each in part.yaml part.env .env; do same md5sum "$part/$each"; done
  mark "$NAME-app-1" /data
}

# The stack with the inner folder comes first in the alphabet. A download and an episode are one file.
form_shared_tree() {
  media=/srv/$NAME.media
  folder "$media" "$media/tv" "$media/films" "/srv/$NAME.downloads"
  stack "${NAME}a" << F
services:
  app: { $APP, volumes: ["$media/tv:/tv", "/srv/$NAME.downloads:/downloads"] }
F
  up
  stack "${NAME}b" << F
services:
  app: { $APP, volumes: ["$media:/media"] }
F
  up
  mark "${NAME}b-app-1" /media /media/films /media/tv
  mark "${NAME}a-app-1" /tv /downloads
  sudo ln "/srv/$NAME.downloads/$marker" "$media/tv/episode"
  fact "$marker" inside "${NAME}b-app-1" cat /media/tv/episode
  fact 2 inside "${NAME}a-app-1" stat -c %h /tv/episode
}

form_unusual_places() {
  folder "/usr/share/$NAME" "/run/media/ann/$NAME"
  docker volume create "${NAME}store"
  stack << F
services:
  app:
    { $APP,
      volumes: ["/usr/share/$NAME:/share", "/run/media/ann/$NAME:/disk",
        "/var/lib/docker/volumes/${NAME}store/_data:/store"] }
F
  up
  mark "$NAME-app-1" /share /disk /store
}

form_anonymous_volumes() {
  stack << F
services:
  app: { image: $REGISTRY/declaring:1, network_mode: none, volumes: [/anonymous] }
F
  up
  mark "$NAME-app-1" /declared /anonymous
}

form_bind_option_volume() {
  folder "/mnt/$NAME.disk/data"
  stack << F
services:
  app: { $APP, volumes: ["data:/data"] }
volumes:
  data: { driver_opts: { type: none, o: bind, device: /mnt/$NAME.disk/data } }
F
  up
  mark "$NAME-app-1" /data
  fact "$marker" cat "/mnt/$NAME.disk/data/$marker"
}

form_external_volume() {
  docker volume create --label owner=ann "${NAME}shared"
  for side in a b; do
    stack "$NAME$side" << F
services:
  app: { $APP, volumes: ["${NAME}shared:/shared"] }
volumes:
  ${NAME}shared: { external: true }
F
    up
    mark "$NAME$side-app-1" /shared
  done
  fact ann docker volume inspect -f '{{.Labels.owner}}' "${NAME}shared"
}

form_file_in_a_home() {
  folder "$HOME"
  cd "$HOME" || exit
  cat > "$FILE" << F
name: $NAME
services:
  app: { $APP, volumes: ["./$NAME.data:/data"] }
F
  up
  same md5sum "$HOME/$FILE"
  mark "$NAME-app-1" /data
}

# Only the changed container gets the second file into its label.
form_two_lists_of_files() {
  stack << F
services:
  app: { $APP, volumes: ["./data:/data"] }
  other: { $APP, volumes: ["./other:/data"] }
F
  up
  cat > "${FILE%.*}.override.${FILE##*.}" << F
services:
  app: { volumes: ["./more:/more"] }
F
  up
  mark "$NAME-app-1" /data /more
  mark "$NAME-other-1" /data
}

form_sparse_files_and_owners() {
  parent="/srv/$NAME app data"
  sudo install -d -o 1234 -g 2345 -m 751 "$parent"
  folder "$parent/it's here"
  stack << F
services:
  app: { $APP, volumes: ["$parent/it's here:/data"] }
F
  up
  mark "$NAME-app-1" /data
  inside "$NAME-app-1" sh -c 'truncate -s 64M /data/disk && echo end >> /data/disk && chown 33:44 /data/disk'
  fact '67108868 33:44' inside "$NAME-app-1" stat -c '%s %u:%g' /data/disk
  fact sparse inside "$NAME-app-1" sh -c "[ \$(du -k /data/disk | cut -f 1) -lt 16000 ] && echo sparse"
  fact '1234:2345 751' stat -c '%u:%g %a' "$parent"
}

form_excluded() {
  folder "/mnt/$NAME.library"
  stack << F
services:
  app: { $APP, volumes: ["./config:/config", "/mnt/$NAME.library:/library:ro", "cache:/cache"] }
volumes:
  cache:
F
  up
  mark "$NAME-app-1" /config
  marker=$(unique)
  echo "$marker" > "/mnt/$NAME.library/$marker"
  note excluded "/mnt/$NAME.library" "$marker"
  write_marker "$NAME-app-1" /cache
  note excluded "${NAME}_cache" "$marker"
}

form_system_of_the_host() {
  stack << F
services:
  app:
    { $APP,
      volumes: ["./data:/data", "/var/log:/logs", "/proc:/host/proc:ro", "/var/run/docker.sock:/docker.sock"] }
F
  up
  mark "$NAME-app-1" /data
  write_marker "$NAME-app-1" /logs
  note optional /var/log "$marker" inside "$NAME-app-1" cat "/logs/$marker"
  note named /proc
  note named docker.sock
  fact socket inside "$NAME-app-1" stat -c %F /docker.sock
}
