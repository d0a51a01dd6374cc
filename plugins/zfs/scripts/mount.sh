# Mounts datasets, in this order.
for dataset; do
  [ "$(zfs get -H -o value mounted "$dataset")" = yes ] || zfs mount "$dataset"
done
