lease_refuse() { printf 'X\0%s\0' "$1"; exit 0; }
lease_guard() {
RB_N=0 RB_K=0
set -C
until { printf '%s\n' "$1" >"$RB_G/lock.new"; } 2>/dev/null; do
[ -d "$RB_G" ] || lease_refuse "$RB_G was removed meanwhile"
RB_N=$((RB_N+1))
if [ $RB_N -ge 50 ]; then
RB_N=0 RB_K=$((RB_K+1))
[ $RB_K -lt 3 ] || lease_refuse "$RB_G/lock.new cannot be written (disk full, or read-only?)"
rm -f "$RB_G/lock.new"
fi
sleep 0.1 2>/dev/null || sleep 1
done
set +C
trap 'rm -f "$RB_G/lock.new"' EXIT
trap 'exit 1' HUP INT TERM PIPE
lease_read "$RB_G"
}
# Reads the lock in the folder $1: run, session, expiry and owner.
lease_read() {
r= s= t= o=
{ read -r r s t o <"$1/lock"; } 2>/dev/null
# A garbled lock doesn't count.
case $s in '' | *[!0-9]*) r= s=0 ;; esac
case $t in '' | *[!0-9]*) r= t=0 ;; esac
}
lease_take() {
e=$(mv -f "$RB_G/lock.new" "$RB_G/lock" 2>&1) || lease_refuse "$e"
trap - EXIT
}
# Reads the run folder $1. Sets RB_X (the current session, or 0) and RB_Y (the session since which its marks are
# complete).
lease_session() {
RB_X= RB_Y=
{ read -r RB_X RB_Y <"$1/session"; } 2>/dev/null
case $RB_X$RB_Y in *[!0-9]*) RB_X= RB_Y= ;; esac
RB_X=${RB_X:-0}
}
