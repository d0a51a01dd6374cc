slurp() {
V=
while read -r L || [ -n "$L" ]; do V="$V$L$N"; done 2>/dev/null <"$1"
}
# True if a live process has one of the arguments as its pid, process group or session.
alive() {
if [ ! -r /proc/self/stat ]; then
for p do if kill -0 "-$p" || kill -0 "$p"; then return; fi; done 2>/dev/null
return 1
fi
o=" $* "
for f in /proc/[0-9]*/stat; do
slurp "$f"
[ -n "$V" ] || continue
p=${f#/proc/} p=${p%/stat}
set -- ${V##*) }
case $1 in Z | X) continue ;; esac
case $o in *" $p "* | *" $3 "* | *" $4 "*) return ;; esac
done
return 1
}
N='
' F=$1 R=$2 S=$3
# Parses the record's marks. Those of a later session replace all earlier ones.
tell() {
n=0 b= g= e=
while read -r k w r; do
s=${k#"$R".}
case $s in "$k" | '' | *[!0-9]*) continue ;; esac
case $r in . | *' .') r=${r%.} r=${r% } ;; *) continue ;; esac
if [ "$w" = start ] && [ "$s" -le "$S" ] && [ "$s" -ge "$n" ]; then
n=$s e= b=${r%% *}$N r=${r#* }
b=$b${r%% *}$N g=
case $r in *' '*) g=${r#* } ;; esac
elif [ "$s" -eq "$n" ]; then
case $w in
group) g="$g $r" ;;
refused) e="${e}refused$N" ;;
part | said | end) e="$e$w $r$N" ;;
esac
fi
done 2>/dev/null <"$F/marks"
}
tell
set --
for L in $g; do case $L in *[!0-9]* | 0 | 1) ;; *) set -- "$@" "$L" ;; esac; done
a=
if [ $# -gt 0 ] && alive "$@"; then a=alive; fi
tell
for L in $g; do b="$b$L$N"; done
printf '%s\0' "$n" "$b" "$a" "$e" "$F/$R.$n"
