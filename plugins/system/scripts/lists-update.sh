# Runs what follows $1, and notes beside it that the lists are new. apt itself doesn't wait for another program that is fetching them.
l=$1 n=0; shift
exec 3>&1
stale() { rm -f "$l.runbook-fetched"; }
until e=$("$@" 2>&1 >&3); do
case $e in *lists/lock*) n=$((n + 1)) ;; *) n=60 ;; esac
[ $n -lt 60 ] || { stale; printf '%s\n' "$e" >&2; exit 1; }
sleep 5
done
[ -z "$e" ] || printf '%s\n' "$e" >&2
# apt only warns of a server that it can't reach. With the old lists, there would seem to be no updates.
case $e in *'Failed to fetch'*) stale; [ "$0" = refresh ]; exit ;; esac
[ -e "$l" ] || mkdir -p "$l"
sync -f "$l" 2>/dev/null || :
ls "$l/" > "$l.runbook-fetched" 2>/dev/null || :
sync "$l.runbook-fetched" 2>/dev/null || :
