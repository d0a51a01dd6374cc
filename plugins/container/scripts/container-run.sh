# Makes the container $2 with the engine $1, and puts the one that is there aside. The words of `create` follow.
e=$1 n=$2; shift 2
# Succeeds if a container has this name. The engines also take a name such as "db" for the beginning of an id.
has() { case $("$e" container inspect --format '{{.Name}}' "$1" 2>/dev/null) in "$1" | "/$1") ;; *) return 1 ;; esac; }
h=$(printf %s "$RUNBOOK_SPEC" | sha256sum | cut -c-64)

# The container's variables are in RUNBOOK_ENV_0 and so on, as NAME=VALUE. They reach the engine in a file, since
# DOCKER_HOST or PATH would steer the engine itself. Only values that no such file can hold go by its environment.
create() (
  file='' i=0
  while eval "entry=\${RUNBOOK_ENV_$i-}"; [ -n "${entry-}" ]; do
    i=$((i + 1))
    if [ ${#entry} -lt 60000 ] && [ "$(printf %s "$entry" | tr -d '\r\n')" = "$entry" ]; then
      file=$(printf '%s\n%s' "$file" "$entry")
    else
      export "${entry?}"
      set -- "--env=${entry%%=*}" "$@"
    fi
  done
  printf '%s\n' "$file" | "$e" create --name "$n.new" --label "runbook.spec=$h" "$@"
)

# Prints NAME:PLACE for each volume of a container that has no name of its own.
unnamed() {
  "$e" container inspect --format '{{range .Mounts}}{{if eq .Type "volume"}}{{.Name}}:{{println .Destination}}{{end}}{{end}}' "$1" |
    grep -E '^[0-9a-f]{64}:'
}

"$e" rm -f "$n.new" >/dev/null 2>&1 || true
# The old one runs until the new one is made: its image may not come, or an option be wrong.
create "$@" || exit
old=
if has "$n"; then
  old=$("$e" container inspect --format '{{.State.Running}}' "$n") || exit
  # Like Compose, it hands on the volumes that the image has asked for.
  fresh=$(unnamed "$n.new") count=$#
  while IFS= read -r volume; do
    [ -n "$volume" ] || continue
    if printf '%s\n' "$fresh" | grep -qxF -- "$volume"; then
      continue
    elif printf '%s\n' "$fresh" | cut -c 65- | grep -qxF -- ":${volume#*:}"; then
      set -- "--volume=$volume" "$@"
    else
      echo "note: the data that $n had in ${volume#*:} stay behind in the volume ${volume%%:*}"
    fi
  done <<END
$(unnamed "$n")
END
  if [ $# != "$count" ]; then "$e" rm --volumes "$n.new" >/dev/null && create "$@" || exit; fi

  r=$("$e" container inspect --format '{{.HostConfig.RestartPolicy.Name}}' "$n")
  "$e" rm -f "$n.before" >/dev/null 2>&1 || true
  "$e" stop "$n" >/dev/null || { c=$?; "$e" rm -f "$n.new" >/dev/null; exit $c; }
  "$e" update --restart=no "$n" >/dev/null 2>&1 || true
  "$e" rename "$n" "$n.before"
fi
"$e" rename "$n.new" "$n" && "$e" start "$n" >/dev/null && exit 0
c=$?
"$e" rm -f "$n.new" >/dev/null 2>&1 || true
if has "$n"; then "$e" rm -f "$n" >/dev/null 2>&1 || true; fi
if [ -n "$old" ]; then
  "$e" rename "$n.before" "$n"
  [ -z "$r" ] || "$e" update --restart="$r" "$n" >/dev/null 2>&1 || true
  [ "$old" != true ] || "$e" start "$n" >/dev/null
fi
exit $c
