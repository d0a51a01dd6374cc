# Lists, records and removes the snapshots of backups: VERB COMMON NAME ARGUMENT...
# shellcheck disable=SC2034 # common.sh reads $n.
n=$2; eval "$1"; shift 2
command -v restic > /dev/null || { echo "restic is missing on this host: install it, such as with core/package" >&2; exit 127; }

# Runs a command, and tries again for up to ten minutes while somebody else has locked the repository.
when_unlocked() {
  for _ in $(seq 60); do
    if said=$("$@" 2>&1 > /dev/null); then return 0; fi
    case $said in *'already locked'*) ;; *) break ;; esac
    echo "waiting: the repository is locked"
    restic unlock > /dev/null 2>&1 || : # This only removes locks of processes that are gone.
    sleep 10
  done
  die "${said:-restic got no answer in time}"
}

# restic would go on trying a read-only repository for a quarter of an hour.
write_marker() { echo 'A test restore has succeeded.' | timeout 120 restic backup --stdin --stdin-filename proof "$@"; }

case $0 in
  list) restic snapshots --json --no-lock --no-cache "$@" ;;
  are-gone) ids=$(restic list snapshots --no-lock --no-cache) && ! printf '%s\n' "$ids" | grep -qF "$(printf '%s\n' "$@")" ;;
  mark) when_unlocked write_marker "$@" ;;
  forget) when_unlocked restic forget --prune -- "$@" ;;
esac
