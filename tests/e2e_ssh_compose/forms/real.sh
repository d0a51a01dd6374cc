# shellcheck shell=sh
# shellcheck disable=SC2016 # The shells in the containers expand them.
# Real applications. Each is asked through its own interface, and is written to until /tmp/enough exists in its container.

# application IMAGE: starts it without a network.
application() {
  stack << F
services:
  app: { image: "$REGISTRY/$1:1", container_name: $1, restart: always, network_mode: none, volumes: ["data:/data"] }
volumes: { data: {} }
F
  up
}

# keep_writing CONTAINER SCRIPT: runs a script again and again, with a new number in $n.
keep_writing() { docker exec --detach "$1" sh -c "until [ -e /tmp/enough ]; do n=\$((n + 1)); $2; sleep 0.2; done"; }

# fetch CONTAINER URL OPTION...
fetch() {
  asked=$1 url=$2
  shift 2
  inside "$asked" wget -qO- --header 'Content-Type: application/json' "$@" "$url"
}

form_mosquitto() {
  application mosquitto
  marker=$(unique)
  await inside mosquitto mosquitto_pub -h 127.0.0.1 -r -q 1 -t kept -m "$marker"
  fact "$marker" inside mosquitto mosquitto_sub -h 127.0.0.1 -t kept -C 1 -W 5
  keep_writing mosquitto 'mosquitto_pub -h 127.0.0.1 -r -t "new/$n" -m "$n"'
}

form_gitea() {
  application gitea
  api=http://ann:hush-gitea@127.0.0.1:3000/api/v1
  await fetch gitea "$api/user/repos" --post-data '{"name": "notes", "auto_init": true}'
  git='cd /data/data/gitea-repositories/ann/notes.git; git'
  inside gitea sh -ec "for n in 1 2 3 4 5; do head -c 100000000 /dev/urandom > /tmp/large
    $git -c core.compression=0 -c core.bigFileThreshold=1m hash-object -w /tmp/large; done; rm /tmp/large"
  fact '# notes' fetch gitea "$api/repos/ann/notes/raw/README.md"
  fact whole inside gitea sh -c "$git fsck --connectivity-only --no-dangling > /dev/null && echo whole"
  keep_writing gitea "wget -qO- --header 'Content-Type: application/json' --post-data '{\"content\": \"eAo=\"}' $api/repos/ann/notes/contents/\$n"
}

form_mongodb() {
  application mongodb
  await inside mongodb sh -c "echo '{\"_id\": \"$(unique)\"}' | timeout 5 mongoimport -h 127.0.0.1 -d app -c kept"
  same inside mongodb mongoexport -h 127.0.0.1 --quiet -d app -c kept
  keep_writing mongodb 'echo "{\"n\": $n}" | mongoimport -h 127.0.0.1 -d app -c new'
}

form_prometheus() {
  application prometheus
  query='http://127.0.0.1:9090/api/v1/query?query=count_over_time(up%5B1h%5D)'
  await inside prometheus sh -c "wget -qO- '$query' | grep value"
  moment=$(date +%s.%N)
  sleep 2
  same fetch prometheus "$query&time=$moment"
}

form_node_red() {
  application node-red
  await fetch node-red http://127.0.0.1:1880/flows --post-data "[{\"id\": \"kept\", \"type\": \"tab\", \"label\": \"$(unique)\"}]"
  same fetch node-red http://127.0.0.1:1880/flow/kept
  keep_writing node-red "wget -qO- --header 'Content-Type: application/json' --post-data '{\"nodes\": []}' http://127.0.0.1:1880/flow"
}

# syncthing_says PATH PATTERN: prints the matching line of an answer.
syncthing_says() { fetch syncthing "http://127.0.0.1:8384/rest/$1" --header 'X-API-Key: key' | grep -o -m 1 "$2.*"; }

form_syncthing() {
  application syncthing
  inside syncthing sh -c "mkdir /data/shared; echo $(unique) > /data/shared/kept"
  await fetch syncthing http://127.0.0.1:8384/rest/config/folders --header 'X-API-Key: key' \
    --post-data '{"id": "shared", "path": "/data/shared", "fsWatcherDelayS": 1}'
  await syncthing_says 'db/file?folder=shared&file=kept' '"size": 37'
  same syncthing_says system/status myID
  same syncthing_says 'db/file?folder=shared&file=kept' '"modified"'
  keep_writing syncthing 'echo "$n" > "/data/shared/$n"'
}
