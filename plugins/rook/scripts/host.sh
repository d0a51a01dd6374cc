# Prints the facts about a machine that is to get Ceph, as lines of a key and a value.
set -eu
echo "machine-id $(cat /etc/machine-id 2> /dev/null)"
echo "boot-id $(cat /proc/sys/kernel/random/boot_id 2> /dev/null)"
if modprobe --dry-run rbd 2> /dev/null; then echo "module rbd"; fi
for entry in /var/lib/rook/*; do
  [ ! -e "$entry" ] || echo "rook $entry"
done
for id in /dev/disk/by-id/*; do
  [ ! -b "$id" ] || echo "link $(readlink -f "$id") $id"
done
echo "time $(date +%s)"
