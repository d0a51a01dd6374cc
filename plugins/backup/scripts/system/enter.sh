# Runs a program in the machine that sandbox.sh has started: FOLDER online|offline PROGRAM ARG...
# Only `online` has the host's network, for apt. The machine's services never have.

manager=$(systemctl show --value -p MainPID "$(cat "$1/unit")")
read -r pid _ < "/proc/$manager/task/$manager/children"
if [ -z "$pid" ] || [ "$(stat -L -c %d:%i "/proc/$pid/root")" != "$(stat -c %d:%i "$1/root" || echo none)" ]; then
  echo "the machine in $1 isn't running, so nothing was run in it" >&2
  exit 125
fi
network=--net
[ "$2" != online ] || network=--ipc
shift 2
# Of the environment, it only gets the key of a repository.
for name in $(env | sed -n 's/^\([A-Za-z_][A-Za-z0-9_]*\)=.*/\1/p'); do
  case $name in RESTIC_REPOSITORY | RESTIC_PASSWORD | PATH) ;; *) unset "$name" ;; esac
done
exec nsenter --target "$pid" --mount --pid --uts --ipc --cgroup --root --wd "$network" \
  env HOME=/root PATH=/run/runbook-programs:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin "$@"
