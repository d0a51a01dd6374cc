s=$1 d=$2 a=$3 own=$4; shift 4
is() { zfs get -H -o value type "$1" > /dev/null 2>&1; }
v() { zfs get -Hp -o value "$1" "$2"; }
# Each part may have been done by a try that broke off.
if [ -n "$a" ] && ! is "$a"; then
  [ "$(v mounted "$d")" != yes ] || zfs unmount "$d"
  zfs rename "$d" "$a"
fi
# The rename mounts a dataset again if it's shared by NFS or SMB.
if [ -n "$a" ] && ! is "$d" && [ "$(v mounted "$a")" = yes ]; then zfs unmount "$a"; fi
if [ -n "$s" ] && ! is "$d"; then
  if [ -n "$a" ]; then
    given=" $* "
    while IFS="$(printf '\t')" read -r name value; do
      # The old one keeps its reserved room, and there may be none for two.
      case $name in '' | volsize | volblocksize | reservation | refreservation | key* | pbkdf2iters | runbook:*) continue ;; esac
      case $given in *" $name="*) ;; *) set -- "$@" -o "$name=$value" ;; esac
    done << END
$(zfs get -Hp -s local -o property,value all "$a")
END
  fi
  zfs clone "$@" "$s" "$d"
fi
[ -n "$a" ] || exit 0
if [ -n "$s" ] && [ -n "$own" ] && [ "$(v origin "$a")" != "$d@${s#*@}" ]; then zfs promote "$d"; fi
# Both have the same mountpoint: the next boot mounts the new one.
if [ "$(v type "$a")" = filesystem ]; then
  [ "$(v runbook:canmount "$a")" != - ] || zfs set runbook:canmount="$(v canmount "$a")" "$a"
  zfs set canmount=noauto "$a"
fi
zfs set runbook:moved="$(date +%s)" "$a"
