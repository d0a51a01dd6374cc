# Prepares the jobs of this plugin. The two libraries behind this one aren't shell, so it takes them from the runner.
# shellcheck disable=SC2034 # The other libraries use the variables.
summary_awk=$2 securetar_py=$3 notes=/var/lib/runbook-foreign
shift 2

# need PROGRAM PACKAGE
need() { command -v "$1" > /dev/null || { echo "missing package: $2" >&2; exit 127; }; }

# Each job calls this first. Keys are written to `$private`, and /dev/shm isn't on a disk.
look_begin() {
  private=$(mktemp -d -p /dev/shm 2> /dev/null || mktemp -d)
  trap clean_up EXIT
  trap 'exit 143' HUP INT TERM
  umask 022
  export TZ=UTC
}

clean_up() {
  set +e
  [ ! -s "$private/meter" ] || kill "$(cat "$private/meter")" 2> /dev/null
  [ ! -s "$private/container" ] || remove_trial_container "$(cat "$private/container")"
  [ ! -d "$private/gnupg" ] || gpgconf --homedir "$private/gnupg" --kill all
  [ ! -s "$private/stages" ] || while IFS= read -r stage; do rm -rf "$stage"; done < "$private/stages"
  rm -rf "$private"
}
