# Writes random data through to the volume, and reads them back. It runs in a pod.
set -eu
head -c 4194304 /dev/urandom > /tmp/sample
dd if=/tmp/sample of=/volume/sample bs=1M conv=fsync
written=$(sha256sum < /tmp/sample)
found=$(sha256sum < /volume/sample)
[ "$found" = "$written" ] || { echo "the volume returned other data than were written" >&2; exit 1; }
