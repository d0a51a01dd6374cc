# How each place is that a restore wants to fill: done, half (the last restore broke off there), none, old, new (newer than the backup), silent.
# shellcheck disable=SC2034,SC2154 # Variables are shared with the scripts beside it.
n=$3; eval "$1"; eval "$2"; id=$4 again=$5 minutes=$6; shift 6
state() {
w=$(mark "$3")
[ ! -e "$s/half/$w" ] || { echo half; return; }
f='' r=old
case $1 in
path) f=$3 ;;
volume)
f=$("$e" volume inspect -f '{{if .Options}}{{else}}{{.Mountpoint}}{{end}}' "$3" 2>/dev/null) || { echo none; return; } ;;
database)
url "$3"; r=$("${k}_there" 2>/dev/null) || { echo silent; return; }
case $r in none | 0) echo none; return ;; esac
r=old ;;
esac
if [ -n "$f" ]; then
[ -e "$f" ] || [ -L "$f" ] || { echo none; return; }
if is_empty "$f"; then
  # An empty folder is only done if it was empty in the snapshot, too.
  if [ "$(sed -n '1p;3p' "$s/done/$w" 2>/dev/null)" = "$(printf '%s %s\nempty' "$id" "$again")" ]; then echo "done"; else echo none; fi
  return
fi
fi
if [ -e "$s/done/$w" ]; then
IFS= read -r a < "$s/done/$w"
[ "$a" != "$id $again" ] || { echo "done"; return; }
fi
[ -z "$f" ] || [ -z "$(find "$f" ! -type d -mmin "-$minutes" 2>/dev/null | head -n 1)" ] || r=new
echo "$r"
}
if [ "$0" = is-done ]; then [ "$(state "$@")" = "done" ]; exit; fi
while [ $# -ge 3 ]; do state "$1" "$2" "$3"; shift 3; done
