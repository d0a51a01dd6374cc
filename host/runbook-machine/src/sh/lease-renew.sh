RB_G=$1
[ -d "$RB_G" ] || { printf 'L\0'; exit; }
now=$(date +%s)
lease_guard "$2 $3 $((now+$5)) $4"
if [ "$r" = "$2" ] && [ "$s" -eq "$3" ]; then lease_take; printf 'K\0'; else printf 'L\0'; fi
