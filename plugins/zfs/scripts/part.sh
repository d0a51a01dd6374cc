p=$1 n=$2 mode=$3 token=$4 from=$5 to=$6
case $mode in raw) flag=-w ;; large) flag=-L ;; *) flag= ;; esac
umask 077
rm -f "$p" "$p.code" "$p.said"
if [ -n "$token" ]; then set -- -t "$token"
elif [ -n "$from" ]; then set -- ${flag:+"$flag"} -i "$from" "$to"
else set -- ${flag:+"$flag"} "$to"; fi
{ zfs send "$@" 2> "$p.said" || echo $? > "$p.code"; } | head -c "$n" > "$p"
# Whoever got all that was asked for hangs up, which is no failure.
if [ -e "$p.code" ] && [ "$(wc -c < "$p")" -lt "$n" ]; then cat "$p.said" >&2; rm -f "$p" "$p.code" "$p.said"; exit 1; fi
rm -f "$p.code" "$p.said"
