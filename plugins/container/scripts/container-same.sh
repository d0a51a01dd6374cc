e=$1 n=$2 image=$3
h=$(printf %s "$RUNBOOK_SPEC" | sha256sum | cut -c-64)
# shellcheck disable=SC2046 # Three words.
set -- $("$e" container inspect --format '{{index .Config.Labels "runbook.spec"}} {{.Image}} {{.State.Running}}' "$n" 2>/dev/null)
[ "$1" = "$h" ] || exit 1
# The tag may have moved, by a pull or a build.
id=$("$e" image inspect --format '{{.Id}}' "$image" 2>/dev/null) || id=$2
[ "$2" = "$id" ] || exit 1
echo "$3"
