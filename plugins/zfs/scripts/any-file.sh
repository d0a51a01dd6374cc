# Prints when a dataset last had a file: DATASET SNAPSHOT
# That's `now`, `then` or `never`. It's `hidden` if it has none now, and the snapshot can't be seen.
set -e
folder=$(findmnt --first-only --noheadings --output TARGET --source "$1") || { echo unmounted; exit; }
now=$(find "$folder" -name .zfs -prune -o ! -type d -print -quit)
if [ -n "$now" ]; then echo now
elif ! before=$(find "$folder/.zfs/snapshot/$2/." ! -type d -print -quit 2> /dev/null); then echo hidden
elif [ -n "$before" ]; then echo 'then'
else echo never; fi
