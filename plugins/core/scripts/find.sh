# What lies in a folder: when it was changed, its bytes, its path. Last come $7 patterns for names that are left out, and those for names.
p=$1 depth=$2 kind=$3 older=$4 newer=$5 larger=$6 n=$7 any=; shift 7
near=$p
until [ -e "${near:-/}" ]; do near=${near%/*}; done
[ ! -d "$near/" ] || [ -x "$near/" ] || { echo "$near: Permission denied" >&2; exit 1; }
[ -e "$p" ] || exit 0
[ -d "$p" ] || { echo "$p is not a folder" >&2; exit 1; }
for x; do
shift
if [ "$n" -gt 0 ]; then n=$((n - 1)); set -- "$@" ! -name "$x"
elif [ -z "$any" ]; then any=1; set -- "$@" \( -name "$x"
else set -- "$@" -o -name "$x"; fi
done
[ -z "$any" ] || set -- "$@" \)
[ -z "$kind" ] || set -- "$@" -type "$kind"
[ -z "$older" ] || set -- "$@" -mmin "+$older"
[ -z "$newer" ] || set -- "$@" -mmin "-$newer"
[ -z "$larger" ] || set -- "$@" -size "+${larger}c"
[ -z "$depth" ] || set -- -maxdepth "$depth" "$@"
exec find "${p%/}/" -mindepth 1 "$@" ! -path '*
*' -exec stat -c '%Y %s %n' {} +
