# Runs a program in the sandbox that sandbox.sh has started: FOLDER PROGRAM ARG...
# Exits with 125, and runs nothing, unless it has arrived in that sandbox.

# Ends without running the program.
refuse() {
  printf '%s\n' "the sandbox in $folder is not running, so nothing was run in it" >&2
  exit 125
}

folder=${1-}
[ "$#" -ge 2 ] || { echo 'the folder of a sandbox and a program are needed' >&2; exit 125; }
shift
{ read -r id < "$folder/runbook-sandbox" && read -r pid < "$folder/pid"; } 2> /dev/null || refuse
[ -n "$id" ] || refuse
[ "$(cat "/proc/$pid/root/.runbook-sandbox/id" 2> /dev/null)" = "$id" ] || refuse

unset DOCKER_HOST DOCKER_CONTEXT DOCKER_CONFIG DOCKER_TLS DOCKER_TLS_VERIFY DOCKER_CERT_PATH
unset TMPDIR XDG_RUNTIME_DIR OLDPWD
export HOME=/root

# The pid may belong to another process by now. Only the root of the sandbox has its id, so that is read again inside.
# shellcheck disable=SC2016
exec nsenter --target "$pid" --mount --net --pid --uts --ipc --cgroup -- /bin/sh -c '
  for root in "" /proc/1/root; do
    if ! { read -r id < "$root/.runbook-sandbox/id"; } 2> /dev/null || [ "$id" != "$1" ]; then
      printf "%s\n" "process $2 does not lead into the sandbox, so nothing was run in it" >&2
      exit 125
    fi
  done
  shift 2
  export PATH=/.runbook-sandbox/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
  exec "$@"' enter "$id" "$pid" "$@"
