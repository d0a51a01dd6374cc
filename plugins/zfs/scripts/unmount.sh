# Unmounts datasets, in this order. A program that has just been stopped may need a moment to close its files.
for dataset; do
  tries=0
  while [ "$(zfs get -H -o value mounted "$dataset")" = yes ]; do
    said=$(zfs unmount "$dataset" 2>&1) && break
    tries=$((tries + 1))
    [ "$tries" -lt 10 ] || { printf '%s\n' "$said" >&2; exit 1; }
    sleep 1
  done
done
