# Reads what is on the disk $1. disk.sh and wipe.sh get this text as their second argument.
set -eu

fail() {
  echo "$*" >&2
  exit 1
}

[ -b "$1" ] || fail "there is no such disk"
disk=$(readlink -f "$1")
# The disk comes first, then its partitions and whatever is built on them.
stack=$(lsblk --bytes --noheadings --raw --paths --output KNAME,TYPE,SIZE,RO,PKNAME "$disk")
devices=$(echo "$stack" | cut -d ' ' -f 1)

# Prints the 4 KiB blocks of a device at which Ceph may have its label. Since Ceph 19, there are copies.
label_blocks() {
  size=$(lsblk --bytes --nodeps --noheadings --raw --output SIZE "$1") || exit
  for gib in 0 1 10 100 1000; do
    [ $((gib * 1073741824 + 204800)) -gt "$size" ] || echo $((gib * 262144))
  done
}

# Prints TYPE,UUID,LABEL for each signature on a device.
signatures_of() {
  wipefs --parsable --output TYPE,UUID,LABEL "$1" || exit
  blocks=$(label_blocks "$1") || exit
  for block in $blocks; do
    label=$(dd if="$1" bs=59 count=1 skip=$((block * 4096)) iflag=skip_bytes status=none | tr -c 'a-z0-9-' ' ')
    # The pipe hides the exit code of dd, but each byte that was read gives one character.
    [ ${#label} = 59 ] || fail "block $block of $1 can't be read"
    case $label in "bluestore block device "*) echo "ceph_bluestore,${label##* }," ;; esac
  done
}

# Prints the signatures of all devices, each after the name of its device.
signatures() {
  for device in $devices; do
    found=$(signatures_of "$device") || exit
    [ -z "$found" ] || printf '%s\n' "$found" | sed "s|^|$device |"
  done
}

# Succeeds if the disk begins with 1 MiB of zeros.
is_blank() {
  [ "$(head -c 1048576 "$disk" | cksum)" = "$(head -c 1048576 /dev/zero | cksum)" ]
}

# Fails if the kernel or a program has claimed a device, also from a container. It opens the device only to read.
claim() {
  if command -v perl > /dev/null; then
    perl -MFcntl -e 'sysopen(my $device, $ARGV[0], O_RDONLY | O_EXCL) or die "$!\n"' "$1"
  else
    python3 -c 'import os, sys; os.open(sys.argv[1], os.O_RDONLY | os.O_EXCL)' "$1"
  fi
}
