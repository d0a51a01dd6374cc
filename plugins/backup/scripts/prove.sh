# Restores the snapshot $5 below $4, and looks inside.
# shellcheck disable=SC2034,SC2154 # Variables are shared with the scripts beside it.
n=$3; eval "$1"; eval "$2"; t=$4/trial-$n id=$5; shift 5
mkdir -p "$s"; chmod 700 "$s"
k=
ended() { r=$?; trap - EXIT; [ -z "$k" ] || "${k}_gone" || :; rm -rf "$t" "$s/trial" "$s/trial.sizes"; exit $r; }
trap ended EXIT
trap 'exit 143' HUP INT TERM
rm -rf "$t"; mkdir -p "$t"; chmod 700 "$t"
: > "$s/trial"
while [ $# -ge 3 ]; do printf '%s\t%s\t%s\n' "$3" "$2" "$1" >> "$s/trial"; shift 3; done
set --
while IFS="$tab" read -r a b w <&3; do set -- "$@" --include "$(printf %s "$b" | sed 's/[][*?\\]/\\&/g')"; done 3< "$s/trial"
restic_restore "$id" --no-lock --verify --target "$t" "$@"
sizes "$id" "$s/trial" > "$s/trial.sizes"
while IFS="$tab" read -r a b w <&3; do
[ -e "$t$b" ] || [ -L "$t$b" ] || die "$a is not in the backup"
found=$(find "$t$b" -type f -exec stat -c %s {} + | awk '{ n++; b += $1 } END { printf "%.0f\t%d", b, n }')
wanted=$(NAME=$a awk -F "$tab" '$4 == ENVIRON["NAME"] { print $2 "\t" $3 }' "$s/trial.sizes")
[ "$found" = "$wanted" ] || die "$a: restored were $found (bytes, files), and the snapshot has $wanted"
i=
if [ "$w" = database ]; then
url "$a"
if [ "$k" = sqlite ] || "${k}_there" >/dev/null 2>&1; then i=$("${k}_inside" "$t$b"); "${k}_gone"
else i='not loaded: its server does not answer here'; fi
k=
fi
printf 'item\t%s\t%s\t%s\n' "$found" "$a" "$i"
done 3< "$s/trial"
