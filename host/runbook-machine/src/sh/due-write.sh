lease_folder
umask 077
e=$(mkdir -p "$RB_G/due" 2>&1) || { printf 'X\0%s\0' "$e"; exit; }
while [ $# -gt 1 ]; do
f=$RB_G/due/$1
e=$({ printf '%s\n' "$2" >"$f.new" && mv -f "$f.new" "$f"; } 2>&1) || { printf 'X\0%s\0' "$e"; exit; }
sync "$f" "$RB_G/due" "$RB_G" 2>/dev/null
shift 2
done
printf 'K\0'
