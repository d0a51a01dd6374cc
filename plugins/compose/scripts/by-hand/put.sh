# shellcheck shell=sh disable=SC2154,SC2016
put() { mkdir -p "$(dirname "$2")" && cp -anT "$1" "$2"; }
volume() { docker volume inspect "$1" | grep '"Mountpoint"' | cut -d '"' -f 4; }
