p=$1 u=$2 c=$3 s=$4 t=$1.runbook-new f=${2##*/} f=${f%%\?*}
trap 'rm -f "$t"' EXIT
get() { if command -v curl >/dev/null; then curl -gfsSL --retry 3 -o "$t" "$1"; else wget -q -O "$t" "$1"; fi; }
# Prints the checksum of the file $f from a list in the format of GNU or BSD, or from one without names.
listed() {
  tr -d '\r' | awk -v file="$f" -v program="$c" '
    { sum = $1; name = $NF }
    $3 == "=" { sum = $4; name = $2; gsub(/^[(]|[)]$/, "", name) }
    { sub(/^[*]/, "", name); sub(/.*\//, "", name) }
    (name == file || NF == 1) && sum ~ /^[0-9a-fA-F]+$/ && length(sum) == (program == "sha256sum" ? 64 : 128) { print tolower(sum); exit }'
}
case $s in http*)
l=$s
get "$l"
s=$(listed < "$t")
[ -n "$s" ] || { echo "$l has no checksum of $f" >&2; exit 1; }
;; esac
get "$u"
h=$("$c" "$t" | cut -d' ' -f1)
[ -z "$s" ] || [ "$h" = "$s" ] || { echo "$u has the checksum $h, and not $s" >&2; exit 1; }
sync "$t"
if [ -e "$p" ]; then
# Its mode and owner stay. At no time is there no file: a second attempt would take that for how it was before.
chown "$(stat -L -c %u:%g "$p")" "$t"
chmod "$(stat -L -c %a "$p")" "$t"
ln -f "$p" "$p.before" 2>/dev/null || cp -p "$p" "$p.before"
else rm -f "$p.before"; fi
mv -f "$t" "$p"
