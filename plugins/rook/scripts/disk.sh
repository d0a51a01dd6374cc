# Prints the facts about a disk, as lines of a key, a device and a value.
#   VERB DISK TEXT-OF-contents.sh
disk='' stack='' devices=''
eval "$2"

contents() {
  echo "$stack" | sed 's/^/device /'
  all=$(signatures)
  [ -z "$all" ] || printf '%s\n' "$all" | sed 's/^/signature /'
  for device in $devices; do
    find -L /dev/disk -samefile "$device" 2> /dev/null | sed "s|^|alias $device |"
  done
  if is_blank; then echo "blank $disk"; fi
}

# Prints who has a device open without claiming it, as virtual machines do.
openers() {
  for process in $(find /proc/[0-9]*/fd -lname "$1" 2> /dev/null | cut -d / -f 3); do
    if name=$(cat "/proc/$process/comm" 2> /dev/null); then echo "open $1 $name"; fi
  done
  if grep -qsxF "$1" /sys/block/loop*/loop/backing_file; then echo "open $1 a loop device"; fi
}

users() {
  mounts=$(lsblk --noheadings --raw --paths --output KNAME,MOUNTPOINT "$disk")
  printf '%s\n' "$mounts" | sed -n 's/^[^ ]* [^ ]/mounted &/p'
  for device in $devices; do
    error=$(claim "$device" 2>&1) || echo "claimed $device $(echo "$error" | tail -n 1)"
  done
  for device in $devices $(lsblk --nodeps --noheadings --paths --output PKNAME "$disk"); do
    openers "$device"
  done
  # findmnt also fails for a file without entries.
  if grep -qs '^[[:space:]]*[^#[:space:]]' /etc/fstab; then
    entries=$(findmnt --fstab --evaluate --noheadings --raw --output SOURCE,TARGET)
    printf '%s\n' "$entries" | while read -r source target; do
      [ ! -b "$source" ] || echo "fstab $(readlink -f "$source") $target"
    done
  fi
  if command -v pvs > /dev/null; then
    volumes=$(pvs --readonly --noheadings --options pv_name,vg_name)
    printf '%s\n' "$volumes" | while read -r source group; do
      [ -z "$group" ] || [ ! -b "$source" ] || echo "group $(readlink -f "$source") $group"
    done
  fi
}

require_wiped() {
  all=$(signatures)
  if [ -n "$all" ] || [ "$devices" != "$disk" ] || ! is_blank; then exit 1; fi
}

case $0 in
  contents) contents ;;
  users) users ;;
  is-wiped) require_wiped ;;
  *) exit 64 ;;
esac
echo "end $disk"
