#!/bin/sh
# sh run recover | plan | exec | next | resume | undo | serve   Carries out the recovery in this folder, on any Linux computer, without a network beyond yours.
set -eu
umask 077
main='@main@'
here=$(cd -- "$(dirname -- "$0")" && pwd)
cd -- "$here"
# Not every sha256sum has --quiet.
if ! sums=$(LC_ALL=C sha256sum -c SHA256SUMS 2>&1); then
  printf '%s\n' "$sums" | grep -v ': OK$' >&2 || :
  echo "run: this copy is damaged, see above" >&2
  exit 3
fi
program=bin/runbook-$(uname -m)
[ -e "$program" ] || { echo "run: bin/ has no program for $(uname -m)" >&2; exit 2; }

# The same place each time, so that an unfinished run finds its keys again.
memory=/dev/shm
[ -w "$memory" ] || memory=${TMPDIR:-/tmp}
work=$memory/runbook-$(id -u)-$(printf %s "$here" | cksum | cut -d ' ' -f 1)
if [ -L "$work" ] || { [ -e "$work" ] && [ ! -O "$work" ]; }; then echo "run: $work belongs to somebody else" >&2; exit 2; fi
# Another terminal may show where a run is while it goes on. Whoever ends last removes the place.
is_in_use() {
  for user in "$work"/users/*; do
    if [ -e "$user" ] && kill -0 "${user##*/}" 2> /dev/null; then return 0; fi
  done
  return 1
}
copy=
# shellcheck disable=SC2317 # The trap reaches it.
leave() {
  rm -f -- "$work/users/$$"
  is_in_use || rm -rf -- "$work"
  [ -z "$copy" ] || rm -rf -- "$copy"
}
trap leave EXIT
# The program ends by itself, and keeps its journal.
trap : HUP INT TERM
if is_in_use; then
  : > "$work/users/$$"
else
  rm -rf -- "$work"
  mkdir "$work" "$work/users"
  : > "$work/users/$$"
  cp -R home "$work/home"
fi

# Many sticks are mounted so that no program can run from them.
if ! "./$program" --version > /dev/null 2>&1; then
  copy=$(mktemp -d "${TMPDIR:-/tmp}/runbook-XXXXXX")
  cp "$program" "$copy/runbook"
  chmod 700 "$copy/runbook"
  program=$copy/runbook
fi
case $program in /*) ;; *) program=$here/$program ;; esac

if [ -z "${XDG_STATE_HOME:-}" ] && [ ! -w "${HOME:-}" ]; then
  echo "run: the journal needs a home folder that can be written to: set HOME" >&2
  exit 2
fi
export XDG_STATE_HOME="${XDG_STATE_HOME:-$HOME/.local/state}" XDG_CACHE_HOME="${XDG_CACHE_HOME:-${HOME:-$work}/.cache}"
unset XDG_CONFIG_HOME XDG_DATA_HOME
if [ -e receipts.jsonl ] && [ ! -e "$XDG_STATE_HOME/runbook/receipts.jsonl" ]; then
  mkdir -p "$XDG_STATE_HOME/runbook"
  cp receipts.jsonl "$XDG_STATE_HOME/runbook/"
fi
verb=${1:-plan}
[ $# = 0 ] || shift
case $verb in
  plan | exec | ready | drift | resume | undo | done | resolve | serve | init | recover | restore | snapshots)
    if [ -e secrets ]; then
      [ -e "$work/secrets.json" ] || "$program" unseal secrets "$work"
      export RUNBOOK_SECRETS="$work/secrets.json"
    fi
    ;;
esac
# These work on the current folder. A recovery edits the inventory, so it gets a copy.
case $verb in
  init | restore | snapshots) cd -- "$(dirname -- "files/$main")" ;;
  recover)
    [ -e "$HOME/runbook-home" ] || { cp -R files "$HOME/runbook-home"; chmod -R u+w "$HOME/runbook-home"; }
    cd -- "$(dirname -- "$HOME/runbook-home/$main")"
    echo "run: your runbooks are now in $PWD" >&2
    ;;
esac
# Nobody else needs it: not the steps on this computer either.
unset RUNBOOK_PASSPHRASE
export HOME="$work/home"
case $verb in
  plan | exec | validate | ready | drift | print) set -- "$verb" "$here/files/$main" "$@" ;;
  serve | status) set -- "$verb" "$(dirname -- "$here/files/$main")" "$@" ;;
  *) set -- "$verb" "$@" ;;
esac
code=0
"$program" "$@" || code=$?
# A run outlives the server, and needs its keys until it ends.
[ "$verb" != serve ] || "$program" serve-task --wait "$2" || :
# Its hints call it by the name that it has where it's installed.
case $verb:$code in
  next:0 | done:0 | resolve:0 | exec:[14567] | resume:[14567] | undo:[14567])
    echo "run: where it says runbook, type here: sh $0" >&2
    ;;
esac
exit "$code"
