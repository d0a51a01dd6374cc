# shellcheck shell=sh disable=SC2154,SC2016
# mounted PATH: prints the folder that the container $c has at this path.
mounted() {
  docker inspect "$c" | grep -B 1 -F "\"Destination\": \"$1\"," | grep '"Source"' | cut -d '"' -f 4
}
