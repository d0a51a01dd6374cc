# Whether $1 is there, with the checksum $3 of the program $2. $4 is where it is from, $5 what it is compared with.
p=$1 c=$2 s=$3 n=$5 f=${4##*/} f=${f%%\?*}
get() { if command -v curl >/dev/null; then curl -gfsSL --retry 3 "$1"; else wget -q -O - "$1"; fi; }
# Prints the checksum of the file $f from a list in the format of GNU or BSD, or from one without names.
listed() {
  tr -d '\r' | awk -v file="$f" -v program="$c" '
    { sum = $1; name = $NF }
    $3 == "=" { sum = $4; name = $2; gsub(/^[(]|[)]$/, "", name) }
    { sub(/^[*]/, "", name); sub(/.*\//, "", name) }
    (name == file || NF == 1) && sum ~ /^[0-9a-fA-F]+$/ && length(sum) == (program == "sha256sum" ? 64 : 128) { print tolower(sum); exit }'
}
[ -e "$p" ] || exit 1
[ -f "$p" ] || exit 3
[ -n "$s$n" ] || exit 0
case $s in http*)
s=$(get "$s" | listed)
[ -n "$s" ] || exit 1
;; esac
h=$("$c" "$p" | cut -d' ' -f1)
if [ -n "$s" ]; then [ "$h" = "$s" ]; elif [ -n "$n" ]; then [ "$h" = "$(get "$n" | "$c" | cut -d' ' -f1)" ]; fi
