look() {
near "$3" || fail failed "no permission to enter $3"
if [ -z "$4" ]; then P=/; else P=${R%/}$REST/$4; fi
if [ -L "$P" ]; then
t=$(readlink -f "$P" && echo x) || t=
[ -n "$t" ] || { [ -z "$5" ] || fail denied "it lies outside of what is granted"; fail notfound "the link leads nowhere"; }
P=${t%?x}
jailed "$P" "$5" || fail denied "it lies outside of what is granted"
elif [ "$2" != "$5" ]; then
jailed "$P" "$5" || fail denied "it lies outside of what is granted"
fi
if [ "$1" = list ] && [ -d "$P" ]; then
cd "$P" 2>/dev/null && [ -r . ] || fail failed "Permission denied"
names() {
for f in ./* ./.[!.]* ./..?*; do
if [ -e "$f" ] || [ -L "$f" ]; then printf '%s\0' "$f"; fi
done
}
printf 'K\0'; names; printf '\0'
if [ -n "$RB_TOOL" ]; then s=$(names | xargs -0 stat -c $RB_STAT 2>/dev/null)
else s=$(for f in ./* ./.[!.]* ./..?*; do if [ -e "$f" ] || [ -L "$f" ]; then st "$f"; fi; done); fi
printf '%s\0' "$s"
for f in ./* ./.[!.]* ./..?*; do
if [ -L "$f" ]; then t=$(readlink "$f" && echo x); printf '%s\0' "${t%?x}"; fi
done
exit
fi
if [ "$1" = read ] && [ -f "$P" ] && [ -r "$P" ]; then
printf 'K\0'
exec head -c "$6" <"$P"
fi
! is_missing "$P" || fail notfound "nothing is there"
s=$(st "$P") || fail failed "$s"
[ "$1" != list ] || fail invalid "it is not a directory"
[ -f "$P" ] || fail invalid "it is not a regular file"
fail failed "Permission denied"
}
