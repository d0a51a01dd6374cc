# Looks into the repository, without a lock, since a host that died may have left one, and without a trace here.
# shellcheck disable=SC2034,SC2154 # Variables are shared with the scripts beside it.
case $0 in
planned) exit ;;
file) [ -e "$3/snapshots/$4" ] && echo "$4"; exit ;;
esac
n=$2; eval "$1"; shift 2
command -v restic >/dev/null || { echo "restic is missing on this host: install it, such as with core/package" >&2; exit 127; }
case $0 in
snapshots) if [ -n "$1" ]; then set -- --tag "$1"; else set --; fi; restic snapshots --json --no-lock --no-cache --host "$n" "$@" ;;
manifest) restic dump --no-lock --no-cache "$1" "$2" ;;
top) restic ls --no-lock --no-cache "$1" / ;;
docker-root) docker info -f '{{.DockerRootDir}}' 2>/dev/null || : ;;
volumes)
  # Prints the entries of each saved volume in the folder $2.
  command -v docker >/dev/null && [ -e "$2/metadata.db" ] || exit 0
  id=$1
  folders=$(restic ls --no-lock --no-cache "$id" "$2") || exit
  IFS='
'
  set -f
  # shellcheck disable=SC2046 # Each line is a word.
  set -- $(printf '%s\n' "$folders" | grep -x "$2/[A-Za-z0-9][A-Za-z0-9_.-]*")
  [ $# = 0 ] || restic ls --no-lock --no-cache "$id" "$@" ;;
there) restic cat snapshot "$1" --no-lock --no-cache >/dev/null && echo "$1" ;;
esac
