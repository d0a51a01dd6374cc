# Prints what is in the place $5 of the kind $4: the names in a folder or volume, the size of a file, or whether a database has data.
# shellcheck disable=SC2034,SC2154 # Variables are shared with the scripts beside it.
n=$3; eval "$1"; eval "$2"; kind=$4 place=$5
[ ! -e "$s/half/$(mark "$place")" ] || echo half
case $kind in
  database)
    url "$place"
    there=$("${k}_there" 2>/dev/null) || exit
    case $there in none | 0) ;; *) echo data ;; esac
    exit ;;
  volume) place=$("$e" volume inspect -f '{{if .Options}}{{else}}{{.Mountpoint}}{{end}}' "$place" 2>/dev/null) || exit 0 ;;
esac
if [ -d "$place" ]; then find "$place/" -mindepth 1 -maxdepth 1 ! -name '.runbook*' ! -name lost+found | sort
elif [ -f "$place" ]; then wc -c < "$place"; fi
