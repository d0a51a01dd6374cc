lease_folder
lease_ours "$RB_TOP" || RB_RAM=$RB_DISK
for RB_G in "$RB_DISK" "$RB_RAM"; do
l=
{ IFS= read -r l <"$RB_G/due/$1"; } 2>/dev/null
[ "$l" != "$2" ] || rm -f "$RB_G/due/$1"
rmdir "$RB_G/due"
lease_leave
done 2>/dev/null
printf 'K\0'
