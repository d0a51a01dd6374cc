# Renames a dataset with those below it, and keeps them from being mounted: by the rename itself, if they are shared,
# and at the next boot. An interrupted try may have done a part of it.
dataset=$1 aside=$2
if ! zfs get -H -o value type "$aside" > /dev/null 2>&1; then
  below=$(zfs list -H -r -o canmount,name -t filesystem,volume "$dataset")
  printf '%s\n' "$below" | while read -r canmount name; do
    [ "$canmount" = on ] || continue
    zfs set runbook:canmount=on "$name"
    zfs set canmount=noauto "$name"
  done
  zfs rename "$dataset" "$aside"
fi
zfs set runbook:moved="$(date +%s)" "$aside"
