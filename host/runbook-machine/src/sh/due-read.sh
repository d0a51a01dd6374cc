lease_folder
printf 'K\0'
lease_ours "$RB_TOP" || RB_RAM=$RB_DISK
for f in "$RB_DISK"/due/* "$RB_RAM"/due/*; do
case $f in *.new) continue ;; esac
l=
{ IFS= read -r l <"$f"; } 2>/dev/null || continue
printf '%s\0%s\0' "${f##*/}" "$l"
done
