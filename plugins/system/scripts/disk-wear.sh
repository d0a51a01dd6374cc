#!/bin/sh
# disk-wear         Says how worn each disk is. Exit code 1: a disk should be replaced. 2: the check has failed.
# disk-wear FILE    Also sends the warnings to the URL in this file, unless it's empty.
set -u
PATH=$PATH:/usr/sbin:/sbin
export LC_ALL=C
url_file=${1-}
attributes='@ATTRIBUTES@'
judge='@JUDGE@'

# Logs a warning, and sends it. Arguments can be seen by all users, so curl reads the URL from its input.
tell() {
  logger -p user.warning -t disk-wear "$1" 2> /dev/null
  [ -s "$url_file" ] || return 0
  url=$(sed 's/[\\"]/\\&/g' "$url_file")
  printf 'url = "%s"\n' "$url" | curl -fsS --max-time 60 --retry 3 --data-binary "$1" --config - > /dev/null
}

give_up() {
  echo "the disks can't be checked: $1" >&2
  tell "$(uname -n): the disks can't be checked: $1"
  exit 2
}

# Each line is "/dev/sda -d sat # ...". It begins with "# " if the disk can't be opened.
scan=$(smartctl --scan-open) || give_up 'smartctl --scan-open has failed'
report=$(printf '%s\n' "$scan" | sed -n 's|^\(# \)\{0,1\}\(/dev/[^ ]*\) -d \([^ ]*\).*|\2 \3|p' |
  while read -r disk type; do
    # The exit code of smartctl also tells of errors long ago, so only its output counts.
    about=$(smartctl --json=g --all -d "$type" "$disk" < /dev/null)
    printf '%s\n' "$about" | DISK=$disk ATTRIBUTES=$attributes awk "$judge" || exit
  done) || give_up 'awk has failed'
printf '%s\n' "${report:-no disk reports its health: virtual disks and SD cards never do}"

warnings=$(printf '%s\n' "$report" | sed -n "s/^\(.*\): REPLACE IT SOON:/$(uname -n): replace \1 soon:/p")
[ -n "$warnings" ] || exit 0
tell "$warnings"
exit 1
