# Unpacks the archive $3 into the folder $1, and notes $2 there. `-` is standard input; an address is fetched, and has the SHA-256 $4.
# $5 is how many folders its names lose, or `zip`. Names of its files follow.
folder=$1 note=$2 archive=$3 sha256=$4 strip=$5 is_new=''
shift 5
put() { sync "$1"; mv -f "$1" "$2"; sync "${2%/*}/" 2> /dev/null || :; }
# Not in /tmp, which may be in memory. From the first unpacked file until all are on disk, it has the file `begun`.
work=$folder/.runbook-unpacking
trap 'rm -f "$work/archive"; [ -e "$work/begun" ] || rm -rf "$work"; [ -z "$is_new" ] || rmdir "$folder" 2> /dev/null || :' EXIT
[ -d "$folder" ] || { is_new=1; mkdir -p "$folder"; }
# shellcheck disable=SC3067 # dash and BusyBox have it.
if [ -L "$work" ] || [ ! -O "$work" ] || [ ! -e "$work/begun" ]; then rm -rf "$work"; mkdir -m 700 "$work"; fi
rm -f "$work/notes"

# Folders that are in use keep their modes and owners, and links to folders stay.
keep='' literal=''
if tar --version 2> /dev/null | grep -q GNU; then
  literal=--quoting-style=literal
  if [ -e "$work/begun" ]; then
    keep=$(cat "$work/begun")
  elif [ -k "$folder" ] || [ -n "$(find "$folder/" ! -type d | head -n 1)" ]; then
    keep='--no-overwrite-dir --keep-directory-symlink'
  fi
fi

case $archive in
  -) archive=$work/archive; cat > "$archive" ;;
  http://* | https://*)
    url=$archive archive=$work/archive
    if command -v curl > /dev/null; then curl -gfsSL --retry 3 -o "$archive" "$url"; else wget -q -O "$archive" "$url"; fi
    found=$(sha256sum "$archive" | cut -c-64)
    [ -z "$sha256" ] || [ "$found" = "$sha256" ] || { echo "$url has the SHA-256 $found, and not $sha256" >&2; exit 1; } ;;
esac

# Not every BusyBox recognizes the compression by itself.
packed=''
[ -n "$literal" ] || case $(head -c 3 "$archive" | od -An -tx1 | tr -d ' ') in
  1f8b08) packed=-z ;;
  425a68) packed=-j ;;
  fd377a) packed=-J ;;
esac

# The whole archive is read first, so that a damaged one changes nothing.
if [ "$strip" = zip ]; then
  unzip -tqq "$archive" "$@" >&2
  unzip -Z1 "$archive" "$@" > "$work/names"
else
  tar -t $literal $packed -f "$archive" "$@" > "$work/names"
fi
awk -v strip="$strip" '
  { for (n = strip + 0; n > 0; n--) if (!sub(/^\/*[^\/]+\/+/, "")) next; sub(/^(\.?\/)+/, "") }
  /[^\/]$/ && $0 != ".unpacked" { print "\t" $0 }' "$work/names" > "$work/files"

# Other archives no longer count as unpacked if this one overwrites files of theirs. A note without files may have any.
if [ -f "$folder/.unpacked" ]; then
  cut -c 2- "$work/files" | while IFS= read -r file; do
    [ ! -e "$folder/$file" ] || printf '\t%s\n' "$file"
  done > "$work/overwritten"
  NOTE=$note awk '
    pass == 1 { overwritten[$0]; unclaimed[$0]; next }
    !/^\t/ { note = $0 }
    pass == 2 && /^\t/ { has_files[note]; if ($0 in overwritten) { outdated[note]; delete unclaimed[$0] } }
    pass == 3 && FNR == 1 { for (file in unclaimed) has_unclaimed = 1 }
    pass == 3 && note != ENVIRON["NOTE"] && !(note in outdated) && (note in has_files || !has_unclaimed)
  ' pass=1 "$work/overwritten" pass=2 "$folder/.unpacked" pass=3 "$folder/.unpacked" > "$work/notes"
  cp "$work/notes" "$work/all"
  put "$work/all" "$folder/.unpacked"
fi
printf '%s\n' "$keep" > "$work/options"
put "$work/options" "$work/begun"

if [ "$strip" = zip ]; then
  unzip -q -o "$archive" -d "$folder" "$@"
else
  # shellcheck disable=SC2086 # two options
  tar -x $keep $packed -f "$archive" -C "$folder" --strip-components="$strip" "$@"
fi
sync -f "$work"
rm "$work/begun"
[ -n "$note" ] || exit 0
# The archive may have brought a file of this name, if it is the backup of such a folder.
{ cat "$work/notes" 2> /dev/null || :; printf '%s\n' "$note"; cat "$work/files"; } > "$work/all"
put "$work/all" "$folder/.unpacked"
