# Prints the state that an undo compares. $0 says of what, $1 names it. Only a keyed hash of the output is kept.
case $0 in
  user)
    awk -F: -v name="$1" '$1 == name' /etc/passwd
    awk -F: -v name="$1" 'index("," $4 ",", "," name ",") { print $1 }' /etc/group | sort ;;
  password) awk -F: -v name="$1" '$1 == name { print $2 }' /etc/shadow ;;
  group) awk -F: -v name="$1" '$1 == name { print "gid " $3; n = split($4, members, ","); for (i = 1; i <= n; i++) print members[i] }' /etc/group | sort ;;
  # The options that a remount sets anew. $1 is written as in /etc/fstab.
  mount-options)
    PLACE=$1 awk '$2 == ENVIRON["PLACE"] { options = $4 } END { print options }' /proc/mounts | tr , '\n' | grep -xE 'r[ow]|no(suid|dev|exec|atime)' ;;
  idle-module) [ "$(cat "/sys/module/$1/refcnt" 2>/dev/null)" = 0 ] ;;
  npm-version) npm ls --global --depth=0 "$1" 2>/dev/null | grep -oE -- "$1@[^ ]+" ;;
  npm-installed) if npm ls --global --depth=0 "$1" >/dev/null 2>&1; then echo yes; fi ;;
  ufw-policy) grep "^$1=" /etc/default/ufw | tr -d '"' ;;
  ufw-on) grep -qix 'ENABLED=yes' /etc/ufw/ufw.conf || echo off ;;
  ufw-loaded) ! command -v iptables >/dev/null || iptables -w -S INPUT | grep -q ufw-before-input ;;
  # Its first line says whether the zone is in use.
  zone-settings) firewall-cmd --permanent "--zone=$1" --list-all 2>/dev/null | sed 1d ;;
  # An undo leaves this in place of no file.
  nftables) cat "$1" 2>/dev/null || echo 'flush ruleset' ;;
esac
