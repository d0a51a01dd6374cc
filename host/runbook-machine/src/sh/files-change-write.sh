# Copies exactly $1 bytes of standard input. Large blocks are faster, if dd supports them.
take() {
if [ "$1" -gt 1048576 ] && dd bs=1 count=0 iflag=fullblock,count_bytes status=none </dev/null >/dev/null 2>&1
then dd bs=131072 count="$1" iflag=fullblock,count_bytes status=none
else head -c "$1"; fi
}
# True if a rename would fail, because $n is a mount point, or would part it from its other names. A program with several
# names is replaced all the same: busybox is one.
is_shared() {
[ -n "$(find "$n" -links +1 ! -perm -100 2>/dev/null)" ] && return
while read -r a b c d m rest; do
case $m in *\\*) m=$(printf "$(printf '%s' "$m" | sed 's/%/%%/g')x"); m=${m%x} ;; esac
[ "$m" != "${R%/}/${n#./}" ] || return 0
done 2>/dev/null </proc/self/mountinfo
return 1
}
# Copies $t into $n. If that fails halfway, $t stays.
overwrite() {
e=$(true 2>&1 >>"$n") || fail failed "it cannot be written in place: is it mounted read-only?"
trap - EXIT
e=$(cat "$t" 2>&1 >"$n") || fail failed "$e: the new content is in ${R%/}/${t#./}"
sync "$n" 2>/dev/null || :
rm -f "$t"
attributes "$mode" "$owner" "$group" "$n" || :
}
write() {
# The shell must exit if its input is left unread: see `Stdin::Part`.
[ "${11}" = text ] || fail() { printf 'X\0%s\0%s\0' "$1" "$2"; exit 3; }
begin "$@"
enter_parent
t=./$9
trap 'rm -f "$t"' EXIT
trap 'exit 1' HUP INT TERM PIPE
mode=$6 owner=$7 group=$8 size=${10} way=${11} text=${12}
shift 12
if [ "$was" = f ] && [ -z "$mode" -o -z "$owner" -o -z "$group" ]; then
k=$(held "$n") || differs
i=${k%:*}
mode=${mode:-${k##*:}} owner=${owner:-${i%:*}} group=${group:-${i#*:}}
fi
# The file is private until it has its attributes.
if [ -z "$mode" ] && ours "" "$owner" "$group"; then umask 022; else umask 077; mode=${mode:-644}; fi
set -C
if [ "$way" = text ]; then
# The shell's printf gives no reason, but dd does.
if ! printf '%s' "$text" 2>/dev/null >"$t"; then
set +C
e=$(dd if=/dev/zero of="$t" bs=65536 count=1 2>&1) && e=
fail failed "${e:-it could not be written}"
fi
elif ! e=$(take "$size" 2>&1 >"$t"); then
set +C
# Not every tool gives a reason.
case $e in '' | *I/O\ error*) d=$(dd if=/dev/zero of="$t" bs=65536 count=$((size / 65536 + 1)) 2>&1) || e=$d ;; esac
fail failed "${e:-it could not be written}"
fi
set +C
# This fails in a shell that counts characters instead of bytes.
[ "$way" != text ] || [ ${#text} -eq "$size" ] || fail failed "what arrived is not what was sent: ${#text} bytes of $size"
if [ "$was" = f ]; then
# Copy the old file's extended attributes and its ACL, which replaces the directory's default ACL.
dress "" "$owner" "$group" "$t"
cp --attributes-only --preserve=mode,xattr -- "$n" "$t" 2>/dev/null || :
fi
dress "$mode" "$owner" "$group" "$t"
[ "$was" != f ] || [ ! -e /sys/fs/selinux/enforce ] || chcon --reference="$n" "$t" 2>/dev/null || :
if [ $# -gt 0 ]; then
v=$( "$@" 2>&1 </dev/null ) || fail failed "the new content was refused by $1 (exit code $?), the old one is untouched: $v"
fi
sync "$t" 2>/dev/null || :
same || differs
if [ "$was" = f ] && is_shared; then overwrite; else place "$t"; fi
trap - EXIT
changed "$n" .
}
