RB_G=$1
printf 'K\0'
[ -d "$RB_G" ] || exit 0
lease_guard "$2 $3 0 leaving"
if [ "$r" = "$2" ] && [ "$s" -eq "$3" ]; then rm -f "$RB_G/lock"; fi
lease_session "$RB_G/runs/$2"
if [ "$4" != keep ] && [ "$RB_X" -eq "$3" ]; then rm -rf -- "$RB_G/runs/$2"; fi
lease_leave
