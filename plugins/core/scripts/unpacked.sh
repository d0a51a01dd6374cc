# Succeeds if the archive with the note $2 is unpacked in the folder $1. Prints the files of it that are gone.
# In `.unpacked`, each note is followed by its files, each behind a tab. Earlier releases wrote no files, and no `strip=`.
cd "$1" 2> /dev/null && [ -f .unpacked ] || exit 1
files=$(NOTE=$2 BARE=${2% strip=*} awk '
  /^\t/ { if (note == ENVIRON["NOTE"]) print substr($0, 2); has_files[note]; next }
  { note = $0; noted[note] }
  END { exit !(ENVIRON["NOTE"] in noted || (ENVIRON["BARE"] in noted && !(ENVIRON["BARE"] in has_files))) }' .unpacked) || exit 1
[ -n "$files" ] || exit 0
printf '%s\n' "$files" | {
  left=1
  while IFS= read -r file; do
    if [ -e "$file" ] || [ -h "$file" ]; then left=0; else printf '%s\n' "$file"; fi
  done
  exit $left
}
