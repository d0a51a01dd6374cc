# Resolves the path of query number $i, and queues it for stat unless it is absent.
lies() {
w=$1 x= p= m=
near "$3" || { x=failed y="no permission to enter $3"; return; }
r=${R%/} rest=$REST sure=$SURE
if [ -z "$4" ]; then p=/; else p=$r$rest/$4; fi
if [ "$w" = sha256 ] && [ -L "$p" ]; then
t=$(readlink -f "$p" && echo x) || t=
if [ -z "$t" ]; then
if [ -z "$5" ]; then x=notfound y="the link leads nowhere"; else x=denied y="it lies outside of what is granted"; fi
return
fi
p=${t%?x}
jailed "$p" "$5" || { x=denied y="it lies outside of what is granted"; return; }
# A grant for exactly this path needs no check.
elif [ "$2" != "$5" ]; then
jailed "$p" "$5" || { x=denied y="it lies outside of what is granted"; return; }
fi
if [ -n "$sure" ]; then
[ -z "$rest" ] || { m=$rest; absent; return; }
[ -e "$p" ] || [ -L "$p" ] || { absent; return; }
fi
stats="$stats \"\$p$i\""
eval "l$i=1"
}
absent() { if [ "$w" = sha256 ]; then x=notfound y="nothing is there"; fi; }
# Stats one path, because a failed batch only names the path in its message.
alone() {
if s=$(st "$p"); then return; fi
if ! is_missing "$p"; then x=failed y=$s
elif [ "$w" = prior ] && [ ! -d "$RB_N/" ]; then x=conflict y="${p%/*} is no directory"
else absent; fi
s=
}
# Archives the directory $1. The size is a multiple of 512 unless tar failed.
archive() { tar -C "$1" -cf - . 2>/dev/null || printf x; }
number() {
N=
case $2 in '' | "$3" | "$4") return ;; *[!0-9]*) ;; *) N=$2; return ;; esac
while IFS=: read -r a b c d; do
if [ "$a" = "$2" ]; then N=$c; return; fi
done 2>/dev/null <"/etc/$1"
N=$(getent "$1" "$2" 2>/dev/null) || N=
N=${N#*:}; N=${N#*:}; N=${N%%:*}
}
ask() {
i=0 stats= hashes= big=
while [ $# -gt 0 ]; do
i=$((i+1))
eval "l$i= k$i="
lies "$1" "$2" "$3" "$4" "$5"
eval "w$i=\$w x$i=\$x y$i=\$y p$i=\$p m$i=\$m s$i= h$i= f$i=\$6 c$i=\$7 u$i=\$8 g$i=\$9"
shift 9
done
n=$i
set -f
if [ -n "$stats" ]; then
if s=$(eval "exec stat -c \$RB_STAT$stats" 2>/dev/null); then one=; IFS=$RB_NL; set -- $s; unset IFS; else one=1; fi
i=0
while [ $i -lt $n ]; do
i=$((i+1))
eval "l=\$l$i w=\$w$i x=\$x$i y=\$y$i p=\$p$i f=\$f$i"
[ -n "$l" ] || continue
if [ -n "$one" ]; then alone; else s=$1; shift; fi
case $s in
8*) if [ -z "$x" ] && [ "$f" != - ]; then
b=${s#*/}; b=${b%%/*}
if ! [ -r "$p" ]; then x=failed y="Permission denied"
elif [ "$f" = small ] && [ "$b" -gt 8388608 ]; then :
elif vast "$b"; then big=1; eval "k$i=\$b"
else hashes="$hashes \"\$p$i\""; eval "k$i=1"; fi
fi ;;
?*) [ "$w" != sha256 ] || x=invalid y="it is not a regular file" ;;
esac
eval "s$i=\$s x$i=\$x y$i=\$y"
done
fi
if [ -n "$hashes$big" ]; then
one=1
if [ -n "$hashes" ] && h=$(eval "exec sha256sum$hashes" 2>/dev/null); then one=; IFS=$RB_NL; set -- $h; unset IFS; fi
i=0
while [ $i -lt $n ]; do
i=$((i+1))
eval "k=\$k$i p=\$p$i"
[ -n "$k" ] || continue
if [ -z "$one" ] && [ "$k" = 1 ]; then RB_H=${1#\\}; RB_H=${RB_H%% *}; shift
else sha "$k" 2>/dev/null <"$p" || eval "x$i=failed y$i='it cannot be read, or no tool there makes a SHA-256'"; fi
eval "h$i=\$RB_H"
done
fi
i=0
while [ $i -lt $n ]; do
i=$((i+1))
eval "w=\$w$i x=\$x$i y=\$y$i p=\$p$i m=\$m$i s=\$s$i h=\$h$i f=\$f$i c=\$c$i u=\$u$i g=\$g$i"
t= o= q= k= M=0
while [ -n "$m" ]; do m=${m%/*} M=$((M+1)); done
if [ -z "$x" ]; then
case $s in
a*) t=$(readlink "$p" && echo x) || x=failed y="the link cannot be read"; t=${t%?x} ;;
8*) case $w in prior | tree) if [ "$f" != - ] && [ "$h" != "$f" ]; then
k=${s#*/}; k=${k%%/*}
[ "$k" -le "$c" ] || k=
fi ;; esac ;;
4*) if [ "$w" = tree ]; then
k=$(archive "$p" | head -c $((c+1)) | wc -c)
[ $((k%512)) -eq 0 ] && [ $((k)) -gt 0 ] && k=$((k)) || k=
fi ;;
esac
fi
if [ -n "$x" ]; then printf 'X\0%s\0%s\0' "$x" "$y"; continue; fi
if [ -n "$u$g" ]; then
z=${s#*/*/}
a=${z%%/*}; z=${z#*/}; b=${z%%/*}; z=${z#*/}
number passwd "$u" "${z%%/*}" "$a"; o=$N
number group "$g" "${z##*/}" "$b"; q=$N
fi
case $w in prior | tree) if [ -n "$s" ] && fixed "$p"; then s="~$s"; fi ;; esac
printf 'K\0%s\0%s\0%s\0%s\0%s\0%s\0%s\0' "$s" "$t" "$h" "$o" "$q" "$M" "$k"
if [ -n "$k" ]; then
case $s in 4* | ~4*) archive "$p" | head -c "$k" ;; *) head -c "$k" <"$p" ;; esac
printf '\0'
fi
done
}
