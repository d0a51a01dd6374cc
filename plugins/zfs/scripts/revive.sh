# Clones a snapshot, gives the clone all snapshots up to that one, and leaves it unmounted.
snapshot=$1 dataset=$2
shift 2
zfs get -H -o value type "$dataset" > /dev/null 2>&1 || zfs clone "$@" "$snapshot" "$dataset"
[ "$(zfs get -H -o value mounted "$dataset")" != yes ] || zfs unmount "$dataset"
zfs promote "$dataset"
