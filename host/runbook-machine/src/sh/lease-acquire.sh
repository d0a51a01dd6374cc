# shellcheck disable=SC2030,SC2031 # RB_G names the disk in one subshell only.
# Exits with the answer H if the lock that was read belongs to another run and may not be taken over.
held() {
over=
[ -n "$r" ] && [ "$r" != "$run" ] && [ "$t" -gt "$now" ] || return 0
over=$1/runs/$r
[ "$r $s $t" != "$may_take" ] || return 0
[ -z "$new" ] || rmdir "$RB_G/runs/$run" 2>/dev/null
printf 'H\0%s\0%s\0%s\0%s\0%s\0%s\0' "$1/lock" "$r" "$((t-now))" "$o" "$s" "$t"
exit
}
# Creates the run's folder, and checks that there is room for a mark.
enter() {
new=1
[ ! -d "$RB_G/runs/$run" ] || new=
lease_make "runs/$run" || return
e=$({ printf 'x\n' >"$RB_G/runs/$run/room.$$"; } 2>&1)
k=$?
rm -f "$RB_G/runs/$run/room.$$" 2>/dev/null
return $k
}
run=$1 may_take="$5 $6 $7" now=$(date +%s)
lease_folder
umask 077
if [ "$RB_G" = "$RB_RAM" ] || ! enter; then
# The lock on the disk still counts, and the run's marks move into memory too.
lease_read "$RB_DISK"
held "$RB_DISK"
stale=$over
[ "$r" != "$run" ] || stale=1
RB_G=$RB_RAM
enter || lease_refuse "neither $RB_DISK nor $RB_RAM can be written (disk full, or read-only?): $e"
if [ -n "$new" ] && [ -f "$RB_DISK/runs/$run/session" ]; then
e=$(cp -R "$RB_DISK/runs/$run" "$RB_G/runs/" 2>&1) || { rm -rf -- "$RB_G/runs/$run"; lease_refuse "$e"; }
new=
fi
{ rm -rf -- "$RB_DISK/runs/$run"; [ -z "$stale" ] || rm -f "$RB_DISK/lock"; (RB_G=$RB_DISK; lease_leave); } 2>/dev/null
fi
d=$RB_G/runs/$run
lease_guard "$1 $2 $((now+$4)) $3"
held "$RB_G"
lease_session "$d"
if [ "$RB_X" -gt "$2" ] || { [ "$r" = "$1" ] && [ "$s" -gt "$2" ]; }; then printf 'N\0'; exit; fi
# If two hosts of a runbook are this machine, a command of the other one may be reading the file.
if [ "$RB_X" != "$2" ] || [ -z "$RB_Y" ]; then
[ "$RB_X" -gt 0 ] && [ -n "$RB_Y" ] || RB_Y=$2
e=$({ printf '%s %s\n' "$2" "$RB_Y" >"$d/session"; } 2>&1) || lease_refuse "$e"
fi
y=$RB_Y
lease_take
# The old run's marks aren't needed. Without its folder, its late commands refuse to run.
if [ -n "$over" ]; then
lease_session "$over"
[ "$RB_X" -gt "$6" ] || rm -rf -- "$over"
fi
printf 'K\0%s\0%s\0' "$RB_G" "$y"
