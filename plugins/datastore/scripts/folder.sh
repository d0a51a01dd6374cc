# Stores the folder of a night in the repository, and fetches it again.
# shellcheck disable=SC2154 # The core's libraries set the variables.

# Prints the first line of `back_up`: FOLDER LEDGER OPTION...
save_folder() {
  read_repository cat config > /dev/null 2>&1 || create_repository
  cp "$2" "$1/ledger.json"
  folder=$1
  shift 2
  back_up "$@" "$folder" > "$scratch.result"
  if [ "$code" != 0 ]; then
    restic forget "$snapshot" > /dev/null
    fail "$(tail -n 3 "$scratch.said")"
  fi
  head -n 1 "$scratch.result"
  remember_repository
}

# Restores the part PATH of a snapshot into a private folder: FOLDER SNAPSHOT PATH
fetch_part() {
  (umask 077 && mkdir -p "$1")
  fetch_path "$2" "$3" "$1/.part" --verify
  rm -rf "${1:?}/${3##*/}"
  mv "$1/.part$3" "$1"
  rm -rf "$1/.part" "$1/.part.cache"
  sync -f "$1"
}

remove_folder() { rm -rf "$1"; }

# talosctl runs as the user who has logged in.
give_folder() { chown -R "${SUDO_USER:-${DOAS_USER:-root}}" "$1"; }
