# Runs in the container of a PostgreSQL, and copies its volume while it goes on: VERB MOUNT LIBRARY...
#
# The libraries are servers.sh and postgres.sh. `place` prints the data folder, from MOUNT, if that is all that the volume has.
# `frame` prints an archive with the folders around it, and `files` one with its content.
# shellcheck disable=SC2034,SC2154 # The libraries use and set these variables.
set -e
fail() {
  printf '%s\n' "$*" >&2
  exit 1
}
cd -P "$1"
eval "$2"
eval "$3"
container=$no_container

data=$(look_postgres_copy)
case $data/ in "$PWD"/*) data=.${data#"$PWD"} ;; *) fail "the data of PostgreSQL aren't in $PWD" ;; esac
frame() { find . \( -path "$data/*" -o -name lost+found \) -prune -o "$@"; }
case $0 in
  place)
    # The image's user has its home there.
    others=$(frame ! -type d ! -name '.*_history' -print)
    [ -z "$others" ] || fail "the volume has other files, too"
    printf '%s\n' "$data"
    ;;
  frame) frame -exec tar --no-recursion --numeric-owner -cf - {} + ;;
  files) copy_postgres ;;
  *) exit 2 ;;
esac
