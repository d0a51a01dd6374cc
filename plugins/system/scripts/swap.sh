# The swap area $1, written as in /etc/fstab: `active` succeeds if it's in use, and `on` and `off` switch it. $2 has its options.
case $1 in
  *=*) area=$(findfs "$1") || exit 1 ;;
  *) area=$1 ;;
esac
case $0 in
  active) AREA=$(readlink -f "$area") awk '{ gsub(/\\040/, " ", $1) } $1 == ENVIRON["AREA"] { found = 1 } END { exit !found }' /proc/swaps ;;
  on) if [ "$2" = defaults ] || [ "$2" = sw ]; then swapon "$area"; else swapon -o "$2" "$area"; fi ;;
  off) swapoff "$area" ;;
esac
