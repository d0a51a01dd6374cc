# Prints the first bytes of a snapshot's stream. A ZFS without `version` is asked without -L.
snapshot=$1
if zfs version > /dev/null 2>&1; then set -- -L; else set --; fi
zfs send "$@" "$snapshot" | od -An -v -N24 -tx1
