# Calls functions of the shell libraries, one after the other, until one fails.
#
#   sh -c THIS look|change SUMMARY.awk SECURETAR.py LIBRARY... -- FUNCTION ARG... [';' FUNCTION ARG...]...
#
# A look may only call the functions named look_*.
# shellcheck disable=SC2034 # The libraries use the variables.
mode=$0 summary_awk=$1 securetar_py=$2
notes=/var/lib/runbook-foreign
shift 2
while [ "$1" != -- ]; do
  eval "$1"
  shift
done
shift

fail() {
  printf '%s\n' "$*" >&2
  exit 1
}

# need PROGRAM PACKAGE
need() { command -v "$1" > /dev/null || { echo "missing package: $2" >&2; exit 127; }; }

call() {
  case $mode:$1 in
    look:look_* | change:[a-z]*_*) "$@" ;;
    *) fail "$1 can't be called in a $mode" ;;
  esac
}

call_first() {
  is_first_word=yes
  for word; do
    [ -z "$is_first_word" ] || set --
    is_first_word=
    [ "$word" != ';' ] || break
    set -- "$@" "$word"
  done
  call "$@"
}

clean_up() {
  set +e
  [ ! -s "$private/meter" ] || kill "$(cat "$private/meter")" 2> /dev/null
  [ ! -s "$private/container" ] || docker rm --force --volumes "$(cat "$private/container")" > /dev/null
  [ ! -d "$private/gnupg" ] || gpgconf --homedir "$private/gnupg" --kill all
  [ ! -s "$private/stages" ] || while IFS= read -r stage; do rm -rf "$stage"; done < "$private/stages"
  rm -rf "$private"
}

# Keys are written here. /dev/shm isn't on a disk.
private=$(mktemp -d -p /dev/shm 2> /dev/null || mktemp -d) || exit
trap clean_up EXIT
trap 'exit 143' HUP INT TERM
umask 022
export TZ=UTC
set -e
while [ $# -gt 0 ]; do
  call_first "$@"
  while [ $# -gt 0 ] && [ "$1" != ';' ]; do shift; done
  [ $# = 0 ] || shift
done
