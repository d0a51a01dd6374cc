d=$1 a=$2 after=$3
is() { zfs get -H -o value type "$1" > /dev/null 2>&1; }
v() { zfs get -Hp -o value "$1" "$2"; }
if is "$d" && { [ -z "$a" ] || is "$a"; }; then
  if [ -n "$a" ]; then case $(v origin "$a") in "$d@"*) zfs promote "$a" ;; esac; fi
  [ "$(v mounted "$d")" != yes ] || zfs unmount "$d"
  # Data that were written since then are kept.
  if [ "$(v written "$d")" != 0 ] || ! zfs destroy "$d" 2> /dev/null; then
    [ "$(v type "$d")" != filesystem ] || zfs set canmount=noauto "$d"
    zfs rename "$d" "$after"
    zfs set runbook:moved="$(date +%s)" "$after"
    echo "note: $d, with all that was written there since, was moved aside to $after"
  fi
fi
[ -n "$a" ] && is "$a" || exit 0
zfs rename "$a" "$d"
if [ "$(v type "$d")" = filesystem ]; then
  was=$(v runbook:canmount "$d")
  [ "$was" = - ] || zfs set canmount="$was" "$d"
  [ "$was" != on ] || zfs mount "$d" 2> /dev/null || :
fi
zfs inherit runbook:canmount "$d"
zfs inherit runbook:moved "$d"
