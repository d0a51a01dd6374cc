# Prints the version of OpenZFS, and whether a pool takes large records.
pool=$1
zfs version && zpool get -H -o value feature@large_blocks "$pool"
