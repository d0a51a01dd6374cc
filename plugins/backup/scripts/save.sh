# Saves what the lists name as one snapshot.
# shellcheck disable=SC2034,SC2154 # Variables are shared with the scripts beside it.
n=$3; eval "$1"; eval "$2"; create=$4; shift 4
command -v restic >/dev/null || die "restic is missing on this host: install it, such as with core/package"
wanted "$@"
[ -z "$(ls "$s/half" 2>/dev/null)" ] || die "a restore of $n is not finished here: run it again, or undo it, before you save what it left"
ended() {
r=$?; trap - EXIT
unheld; released || r=1
rm -rf "$d" "$s/want" "$s/items"
exit $r
}
trap ended EXIT
trap 'exit 143' HUP INT TERM
# Whoever calls has seen that there is none. One that was there the last time hasn't gone: its disk is missing. Only its digest is noted, since an
# address may have a password in it.
known=${s%/*}/.repositories repository=$(printf %s "$RESTIC_REPOSITORY" | sha256sum)
if [ "$create" = true ] && ! restic cat config --no-lock >/dev/null 2>&1; then
! grep -qsxF "$repository" "$known" || die "the repository of earlier backups isn't there any more: is its disk mounted? To start a new one, remove $known"
restic init
fi
rm -rf "$d"; mkdir "$d"
: > "$s/sources"; : > "$s/items"
# What had files the last time and is empty now was not emptied: its disk is missing.
filled() {
! grep -qx runbook-accepted "$s/want/tags" || return 0
[ -d "$2" ] && [ -z "$(ls -A "$2")" ] && [ -e "$s/last" ] || return 0
! NAME=$1 awk -F "$tab" '$4 == ENVIRON["NAME"] && $3 > 0 { f = 1 } END { exit !f }' "$s/last" ||
die "$1 is empty, and was not in the last backup: is its disk mounted? If that is right, remove $s/last"
}
also() { printf '%s\t%s\n' "$1" "$2" >> "$s/items"; }

while read -r a <&3; do
# restic before 0.19 leaves out what is missing, and says that all is well.
[ -e "$a" ] || [ -L "$a" ] || die "$a is missing here: nothing was saved"
filled "$a" "$a"
if [ -L "$a" ] && [ -d "$a" ]; then echo "warning: $a is a link, and is saved without the folder $(readlink -f "$a")"; fi
printf '%s\n' "$a" >> "$s/sources"; also "$a" "$a"
printf 'path\t%s\n' "$a" >> "$d/manifest"
done 3< "$s/want/paths"
while read -r attachment; do
  [ -e "$attachment" ] || die "$attachment is missing here: nothing was saved"
  printf '%s\n' "$attachment" >> "$s/sources"
done < "$s/want/attach"
while read -r a <&3; do
mounted "$a" || die "there is no volume $a here: nothing was saved. \`$e volume ls\` shows their names"
filled "$a" "$m"
printf '%s\n' "$m" >> "$s/sources"; also "$a" "$m"
# Compose knows its volumes by their labels, and asks to delete one whose hash differs.
w=$("$e" volume inspect -f '{{range $k, $v := .Labels}}{{"\t"}}--label={{$k}}={{$v}}{{end}}{{range $k, $v := .Options}}{{"\t"}}--opt={{$k}}={{$v}}{{end}}' "$a" | sed 's/\t--label=com\.docker\.compose\.config-hash=[^\t]*//')
printf 'volume\t%s\t%s%s\n' "$a" "$m" "$w" >> "$d/manifest"
done 3< "$s/want/volumes"

# Waits for others here, while everything still runs.
i=0
until w=$(restic snapshots --json --host "$n" 2>&1 >/dev/null); do
case $w in *'already locked'*) ;; *) die "$w" ;; esac
i=$((i+1)); [ $i -le 60 ] || die "$w"
echo "waiting: the repository is locked"
restic unlock >/dev/null 2>&1 || : # Only locks of processes that are gone.
sleep 10
done

quiet
set --
while read -r a <&3; do set -- "$@" "--exclude=$a"; done 3< "$s/want/exclude"
while read -r a <&3; do set -- "$@" --tag "$a"; done 3< "$s/want/tags"
while read -r a <&3; do
echo "dump $a"
url "$a"; b=$d/$(word "$a")
[ ! -e "$b" ] || b=$d/$(mark "$a") # Names may differ only in characters that `word` replaces.
mkdir "$b"
"${k}_dump" "$b"
also "$a" "$b"
printf 'database\t%s\t%s\n' "$a" "$b" >> "$d/manifest"
# The dump takes the place of the file, whose copy would be torn.
if [ "$k" = sqlite ]; then
w=$(printf %s "$f" | sed 's/[][*?\\]/\\&/g')
set -- "$@" "--exclude=$w" "--exclude=$w-wal" "--exclude=$w-shm" "--exclude=$w-journal"
fi
done 3< "$s/want/databases"
printf '%s\n' "$d" >> "$s/sources"

{ c=0; restic backup --json --host "$n" "$@" --files-from-verbatim "$s/sources" 2> "$s/errors" || c=$?; echo "$c" > "$s/code"; } |
SUMMARY="$s/summary" awk '/"summary"/ { print > ENVIRON["SUMMARY"] } match($0, /"percent_done":[0-9.]+/) { printf "%d %% copied\n", 100 * substr($0, RSTART + 15, RLENGTH - 15); fflush() }'
read -r c < "$s/code"
torn() { restic forget "$id" >/dev/null 2>&1 || echo "remove the snapshot $id: it is not whole" >&2; die "$1: nothing was saved"; }
id=$(sed -n 's/.*"snapshot_id":"\([0-9a-f]*\)".*/\1/p' "$s/summary")
if [ "$c" = 3 ]; then
# Files that were removed while it copied are no loss. One that is there and cannot be read is.
sed -n 's/.*"item":"\([^"][^"]*\)".*/\1/p' "$s/errors" > "$s/unread"
[ -s "$s/unread" ] || torn "$(tail -n 5 "$s/errors")"
while read -r a <&3; do
case $a in *\\*) ;; *) [ -e "$a" ] || continue ;; esac
torn "$a cannot be read"
done 3< "$s/unread"
elif [ "$c" != 0 ]; then
tail -n 5 "$s/errors" >&2
exit 1
fi
released
grep -qsxF "$repository" "$known" || (umask 077; printf '%s\n' "$repository" >> "$known")
sizes "$id" "$s/items" > "$s/last"
cat "$s/last"
printf 'snapshot\t%s\t%s\n' "$id" "$(sed -n 's/.*"data_added":\([0-9]*\).*/\1/p' "$s/summary")"
rm -f "$s/sources" "$s/errors" "$s/code" "$s/summary" "$s/unread"
