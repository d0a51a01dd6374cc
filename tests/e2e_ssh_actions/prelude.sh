#!/bin/bash
# Functions for the scripts of all tables.

# is ACTUAL EXPECTED: fails unless both are the same.
is() { [ "$1" = "$2" ] || { printf 'got:      %s\nexpected: %s\n' "$1" "$2" >&2; exit 1; }; }

# not COMMAND...: fails if the command succeeds. `set -e` would ignore `! COMMAND`.
not() { if "$@"; then echo "succeeded: $*" >&2; exit 1; fi; }

# files PATH...: prints everything below these paths, with type, mode, owner, number of names, target and checksum.
files() {
  local path
  for path in "$@"; do
    [ -e "$path" ] || [ -L "$path" ] || { echo "$path is missing"; continue; }
    find "$path" \( -type d -printf '%p/ %m %U:%G\n' \) -o -printf '%p %y %m %U:%G %n %l\n' | sort
    find "$path" -type f -exec cksum {} + | sort -k 3
  done
}

# serve FOLDER: serves a folder at http://127.0.0.1:$PORT, until the host is switched off.
serve() { busybox httpd -p "127.0.0.1:$PORT" -h "$1" > /dev/null 2>&1; }

# deb NAME VERSION [FIELD]...: builds /srv/repo/NAME_VERSION.deb, with a configuration file.
deb() {
  local tree=/srv/build/$1_$2
  mkdir -p "$tree/DEBIAN" "$tree/etc" /srv/repo
  printf '%s\n' "Package: $1" "Version: $2" 'Architecture: all' 'Maintainer: a <a@example.org>' 'Description: a test' "${@:3}" > "$tree/DEBIAN/control"
  echo "$2" > "$tree/etc/$1.conf"
  echo "/etc/$1.conf" > "$tree/DEBIAN/conffiles"
  dpkg-deb -Znone --build "$tree" "/srv/repo/$1_$2.deb" > /dev/null
}

# index: writes the list of the packages in /srv/repo.
index() {
  local file
  mkdir -p /srv/repo
  for file in /srv/repo/*.deb; do
    [ -e "$file" ] || continue
    dpkg-deb -f "$file"
    printf 'Filename: ./%s\nSize: %s\nSHA256: %s\n\n' "${file##*/}" "$(stat -c %s "$file")" "$(sha256sum < "$file" | cut -c-64)"
  done > /srv/repo/Packages
}

# own_apt: makes /srv/repo the only source of apt, and lets dpkg forget this computer's packages.
own_apt() {
  rm -rf /etc/apt/sources.list.d/* /etc/apt/apt.conf.d/* /var/lib/apt/lists/* /var/lib/apt/extended_states /var/cache/apt/*.bin
  : > /var/lib/dpkg/status
  rm -f /var/lib/dpkg/triggers/*
  echo 'deb [trusted=yes] file:/srv/repo ./' > /etc/apt/sources.list
  index
  apt-get -qq update 2> /dev/null
}

# packages: prints each package that is installed, or of which something is left.
packages() { dpkg-query -W -f '${Package} ${Version} ${db:Status-Abbrev}\n' | grep -v ' .n ' || true; }

# within: prints what the table's script `within` saw in the block.
within() { cat /run/within; }

# web REPLICAS: starts the Deployment "web" in the row's namespace, and waits for its pods.
web() {
  kubectl apply -f - << END
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: $1
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 0
      containers: [{name: web, image: "docker.io/library/busybox:1.35", command: [sleep, "1000000"]}]
END
  kubectl rollout status deployment/web --timeout=2m
}

# spare_node: adds the node $NAMESPACE, which has no machine behind it.
spare_node() {
  printf 'apiVersion: v1\nkind: Node\nmetadata: {name: %s, labels: {test: %s}}\n' "$NAMESPACE" "$NAMESPACE" | kubectl create -f -
}

# cordon: prints "cordoned" or "open" for the spare node, and nothing if it is missing.
cordon() { kubectl get node "$NAMESPACE" --ignore-not-found -o go-template='{{if .spec.unschedulable}}cordoned{{else}}open{{end}}'; }
