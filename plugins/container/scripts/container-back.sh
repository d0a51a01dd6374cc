e=$1 n=$2
# Succeeds if a container has this name. The engines also take a name such as "db" for the beginning of an id.
has() { case $("$e" container inspect --format '{{.Name}}' "$1" 2>/dev/null) in "$1" | "/$1") ;; *) return 1 ;; esac; }
# Prints the files that were written into the container itself, besides temporary ones and the places of its volumes.
written() {
  { "$e" container inspect --format '{{range .Mounts}}M {{println .Destination}}{{end}}' "$n"; "$e" diff "$n"; } 2>/dev/null | awk '
  { path = substr($0, 3); parent = path; sub(/\/[^\/]*$/, "", parent); other[parent] }
  $1 == "M" { other[path] }
  ($1 == "A" || $1 == "C") && path !~ /^\/(tmp|run|dev|var\/(run|tmp|cache))(\/|$)/ { changed[path] }
  END { for (path in changed) if (!(path in other)) print path }'
}
if has "$n" && [ -n "$(written)" ]; then
  image=localhost/runbook-undone:$(printf %s "$n" | cut -c-100)-$(date +%Y%m%d-%H%M%S)
  "$e" stop "$n" >/dev/null && "$e" commit "$n" "$image" >/dev/null || exit
  echo "note: the files that were written into the container $n were moved aside to the image $image"
fi
if has "$n"; then "$e" rm -f "$n" >/dev/null 2>&1 || true; fi
# One that was put aside long ago isn't what was there before.
[ -n "$4" ] || exit 0
"$e" container inspect "$n.before" >/dev/null 2>&1 || exit 0
"$e" rename "$n.before" "$n"
[ -z "$3" ] || "$e" update --restart="$3" "$n" >/dev/null 2>&1 || true
[ "$4" != true ] || "$e" start "$n" >/dev/null
