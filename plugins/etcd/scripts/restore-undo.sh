# A second time, it does nothing. What was written since the restore stays, too.
d=$1; ! mountpoint -q "$1" 2>/dev/null || d=$1/member
if [ -e "$1.restored" ]; then
aside=$d.undone-$(date +%s)
if [ -e "$d" ]; then mv "$d" "$aside"; echo "note: $d was moved aside to $aside"; fi
rm "$1.restored"
fi
[ -e "$d" ] || [ ! -e "$d.before" ] || mv "$d.before" "$d"
