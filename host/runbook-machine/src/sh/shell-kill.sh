# Finish even if runbook exits first. Then nobody reads the output, and a group with a stopped process gets SIGHUP.
trap '' HUP PIPE
RB_T=" $RB_SHELL $RB_PIDS"
scan() {
RB_L=
if [ ! -r /proc/self/stat ]; then
for RB_X in $RB_PIDS; do if kill -0 -$RB_X 2>/dev/null; then RB_L="$RB_L -$RB_X"; fi; done
return
fi
RB_ALL=$(cat /proc/[0-9]*/stat 2>/dev/null)
RB_MORE=1
set -f
while [ -n "$RB_MORE" ]; do
RB_MORE=
RB_S=
IFS="
"
for RB_X in $RB_ALL; do
IFS=" "
RB_S="$RB_S$RB_X "
case $RB_X in *") "*) ;; *) continue ;; esac
RB_P=${RB_S%% *}
set -- ${RB_S##*) }
RB_S=
case $1 in Z|X) continue ;; esac
case " $RB_L " in *" $RB_P "*) continue ;; esac
[ "$RB_P" != "$RB_SHELL" ] || continue
case "$RB_T" in
*" $RB_P "*) RB_L="$RB_L $RB_P" ;;
*" $2 "*|*" $3 "*|*" $4 "*) RB_L="$RB_L $RB_P"; RB_T="$RB_T$RB_P "; RB_MORE=1 ;;
esac
done
done
set +f
}
[ $RB_SHELL = none ] || kill -STOP $RB_SHELL
scan
[ -z "$RB_L" ] || { kill -TERM $RB_L; kill -CONT $RB_L; }
RB_N=0
while scan; [ -n "$RB_L" ] && [ $RB_N -lt 20 ]; do RB_N=$((RB_N+1)); sleep 0.1 || sleep 1; done
# The shell is killed last. Without it as a reader, its commands would die before they have cleaned up.
[ $RB_SHELL = none ] || kill -KILL $RB_SHELL
RB_N=0
while scan; [ -n "$RB_L" ] && [ $RB_N -lt 20 ]; do kill -KILL $RB_L; RB_N=$((RB_N+1)); sleep 0.1 || sleep 1; done
