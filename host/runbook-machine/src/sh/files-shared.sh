RB_NL='
'
fail() { printf 'X\0%s\0%s\0' "$1" "$2"; exit 0; }
# True if $1 bytes are worth starting openssl, which uses the CPU's SHA instructions and is five times as fast.
vast() { [ "$1" -gt 8388608 ] && command -v openssl >/dev/null 2>&1; }
# Sets RB_H to the SHA-256 of standard input, which has about $1 bytes.
sha() {
if vast "$1"; then RB_H=$(openssl dgst -sha256 -r)
elif command -v sha256sum >/dev/null 2>&1; then RB_H=$(sha256sum)
elif command -v shasum >/dev/null 2>&1; then RB_H=$(shasum -a 256)
else RB_H=$(openssl dgst -sha256 -r); fi
RB_H=${RB_H%% *}
[ ${#RB_H} -eq 64 ]
}
RB_STAT=%f/%s/%u/%g/%U/%G
RB_TOOL=$(command -v stat)
st() {
if [ -n "$RB_TOOL" ]; then stat -c $RB_STAT "$1" 2>&1; return; fi
listed "$1" || return 1
case $RB_W in -*) RB_X=8 ;; d*) RB_X=4 ;; l*) RB_X=a ;; b*) RB_X=6 ;; c*) RB_X=2 ;; p*) RB_X=1 ;; *) RB_X=c ;; esac
printf '%s%03x/%s/%s/%s/%s/%s\n' $RB_X "$RB_B" "$RB_Z" "$RB_U" "$RB_V" "$(named passwd "$RB_U")" "$(named group "$RB_V")"
}
# Prints the uid, gid and mode of $1.
held() {
if [ -n "$RB_TOOL" ]; then stat -c '%u:%g:%a' "$1" 2>&1; return; fi
listed "$1" && printf '%s:%s:%o\n' "$RB_U" "$RB_V" "$RB_B"
}
# Replaces `stat` with `ls` on small machines. Sets RB_W (type and permission letters), RB_B (mode), RB_U (uid), RB_V
# (gid) and RB_Z (size).
listed() {
RB_X=$(ls -ldn -- "$1" 2>&1) || { printf '%s\n' "$RB_X"; return 1; }
read -r RB_W RB_B RB_U RB_V RB_Z RB_X <<RB_END
$RB_X
RB_END
case $RB_Z in *[!0-9]* | '') RB_Z=0 ;; esac
RB_X=${RB_W#?} RB_B=0
for RB_N in 256 128 64 32 16 8 4 2 1; do
case $RB_N$RB_X in
64[sS]*) RB_B=$((RB_B+2048)) ;;
8[sS]*) RB_B=$((RB_B+1024)) ;;
1[tT]*) RB_B=$((RB_B+512)) ;;
esac
case $RB_X in [rwxst]*) RB_B=$((RB_B+RB_N)) ;; esac
RB_X=${RB_X#?}
done
}
# Prints the name of the id $2 in /etc/$1.
named() {
while IFS=: read -r RB_N RB_X RB_Z RB_B; do
if [ "$RB_Z" = "$2" ]; then printf '%s' "$RB_N"; return; fi
done 2>/dev/null <"/etc/$1"
printf UNKNOWN
}
# True if $1 is on a file system that stores neither modes nor owners.
fixed() {
while read -r RB_N RB_X RB_Z RB_B; do
case $RB_Z in *fat* | msdos)
case $RB_X in *\\*) RB_X=$(printf "$(printf '%s' "$RB_X" | sed 's/%/%%/g')x"); RB_X=${RB_X%x} ;; esac
case $1 in "$RB_X" | "$RB_X"/*) return 0 ;; esac ;;
esac
done 2>/dev/null </proc/self/mounts
return 1
}
# Enters the directory $1 as far as it exists. Sets R (the real path), REST (the missing part) and SURE (if R was
# entered, so that a path not found below R doesn't exist).
near() {
RB_N=$1 REST= SURE=1
until cd -P "$RB_N" 2>/dev/null; do
if [ -e "$RB_N" ] || [ -L "$RB_N" ]; then
SURE=
R=$(readlink -f "$RB_N" && echo x) || return 1
R=${R%?x}
[ -n "$R" ]; return
fi
REST="/${RB_N##*/}$REST"; RB_N=${RB_N%/*}; [ -n "$RB_N" ] || RB_N=/
done
R=$PWD
case $R in /*) return 0 ;; esac
return 1
}
# True if the resolved path $1 is at or below the granted path $2.
jailed() {
[ -n "$2" ] || return 0
RB_P=${2%/*}; [ -n "$RB_P" ] || RB_P=/
near "$RB_P" || return 1
[ "$1" != "${R%/}$REST/${2##*/}" ] || return 0
near "$2" || return 1
[ "$R$REST" != / ] || return 0
RB_J=${R%/}$REST
case $1 in "$RB_J" | "$RB_J"/*) return 0 ;; esac
return 1
}
# True if the absolute path $1 is known not to exist. Sets RB_N to the nearest path above it that does.
is_missing() {
RB_N=$1
until [ -z "$RB_N" ] || [ -e "$RB_N" ] || [ -L "$RB_N" ]; do RB_N=${RB_N%/*}; done
[ "$RB_N" != "$1" ] || return
[ -d "$RB_N/" ] || return 0
# On a failing disk or a stale mount, tests fail for a name that its folder has.
RB_X=${1#"$RB_N"/}
for RB_Z in "$RB_N/${RB_X%%/*}"*; do [ "$RB_Z" != "$RB_N/${RB_X%%/*}" ] || return; done
[ -x "$RB_N/" ]
}
