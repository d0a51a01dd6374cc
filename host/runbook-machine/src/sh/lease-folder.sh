# Sets RB_DISK (the state folder on the disk), RB_RAM (its replacement while the disk is full or read-only) and RB_G
# (the one in use). RB_SHARED and RB_TOP are the parts of the first two that any user could have created.
lease_folder() {
RB_U=$(id -u) RB_SHARED= RB_OWN=${HOME:-}/.local/state/runbook-target
case ${XDG_STATE_HOME:-} in
/*) RB_DISK=$XDG_STATE_HOME/runbook-target ;;
*) if [ -w /var/lib ] || { [ "$RB_U" = 0 ] && [ ! -d "$RB_OWN" ]; }; then RB_DISK=/var/lib/runbook
elif [ -n "${HOME:-}" ] && { [ -w "$HOME" ] || [ -O "$HOME" ]; }; then RB_DISK=$RB_OWN
elif [ -w /var/tmp ]; then RB_DISK=/var/tmp/runbook-$RB_U RB_SHARED=$RB_DISK
else RB_DISK=/tmp/runbook-$RB_U RB_SHARED=$RB_DISK; fi ;;
esac
# systemd removes an ordinary user's files from /dev/shm at logout.
if [ "$RB_U" != 0 ] && [ -w /run/lock ]; then RB_TOP=/run/lock
elif [ -w /dev/shm ] && { [ "$RB_U" = 0 ] || [ ! -d /run/systemd/system ]; }; then RB_TOP=/dev/shm
else RB_TOP=/tmp; fi
RB_TOP=$RB_TOP/runbook-state-$RB_U
RB_RAM=$RB_TOP$RB_DISK RB_G=$RB_DISK
if [ -d "$RB_RAM/runs" ] && lease_ours "$RB_TOP"; then RB_G=$RB_RAM; fi
}
lease_ours() { [ -O "$1" ] && [ ! -L "$1" ]; }
# Creates the folder $1 below RB_G, and records how many parents of RB_G that created. $e has the error.
lease_make() {
m=0 p=${RB_G%/*}
while [ -n "$p" ] && [ ! -d "$p" ]; do m=$((m+1)) p=${p%/*}; done
# A run that releases its lease may remove a folder in between.
e=$(mkdir -p "$RB_G/$1" 2>&1) || e=$(mkdir -p "$RB_G/$1" 2>&1) || return
p=$RB_SHARED
[ "$RB_G" = "$RB_DISK" ] || p=$RB_TOP
if [ -n "$p" ] && ! lease_ours "$p"; then printf 'X\0%s\0' "$p belongs to somebody else"; exit 0; fi
[ $m = 0 ] || e=$({ printf '%s\n' "$m" >"$RB_G/made"; } 2>&1)
}
lease_leave() {
m=
{ read -r m <"$RB_G/made"; } 2>/dev/null
case $m in *[!0-9]*) m= ;; esac
# The last run to leave removes the parents that were created.
rmdir "$RB_G/runs" 2>/dev/null
if [ -n "$m" ] && [ ! -d "$RB_G/runs" ] && [ ! -d "$RB_G/due" ]; then rm -f "$RB_G/made"; fi
rm -f "$RB_G/lock.new"
trap - EXIT
while rmdir "$RB_G" && [ "${m:-0}" -gt 0 ]; do m=$((m-1)) RB_G=${RB_G%/*}; done 2>/dev/null
:
}
