# Removes all signatures from a disk. Standard input has those that may go, as the person was shown them.
#   wipe DISK TEXT-OF-contents.sh
disk='' stack=''
eval "$2"

# Prints the devices of these types that are built on the disk, the topmost first.
built_on_it() {
  echo "$stack" | tail -n +2 | tac | awk -v types="^($1)\$" '$2 ~ types && !seen[$1]++ { print $1 }'
}

# Makes the kernel forget the partitions. partx also fails if it has done so already, and while udev has one open.
forget_partitions() {
  for pause in 1 2 3; do
    if error=$(partx --delete "$disk" 2>&1); then return; fi
    left=$(lsblk --noheadings --raw --paths --output KNAME "$disk")
    [ "$left" != "$disk" ] || return 0
    sleep "$pause"
  done
  fail "the kernel still uses the partitions of $disk: $error"
}

shown=$(cat)
all=$(signatures)
if printf '%s' "$all" | cut -d ' ' -f 2- | grep -qvxF -e "$shown"; then
  fail "$1 has other data by now, so it isn't wiped"
fi

for device in $(built_on_it 'lvm|crypt'); do dmsetup remove "$device"; done
claim "$disk" || fail "$1 is in use, so it isn't wiped"

partitions=$(built_on_it part)
for device in $partitions; do wipefs --quiet --all "$device"; done
wipefs --quiet --all "$disk"
# A partition table inside a partition only goes with --force.
wipefs --quiet --all --force "$disk"
[ -z "$partitions" ] || forget_partitions
blocks=$(label_blocks "$disk")
for block in $blocks; do dd if=/dev/zero of="$disk" bs=4096 seek="$block" count=50 conv=notrunc,fsync status=none; done
dd if=/dev/zero of="$disk" bs=1M count=10 conv=notrunc,fsync status=none
