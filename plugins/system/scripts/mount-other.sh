# Whether something else than $2 is mounted at $1: 0 yes, 1 no, 2 it can't be told. Both are written as in /etc/fstab.
s='' type='' d=$2
while read -r a b c _; do [ "$b" != "$1" ] || s=$a type=$c; done < /proc/mounts
plain() { printf %b "$(printf %s "$1" | sed 's/\\/\\0/g')"; }
[ "$type" != autofs ] || exit 2
case $d in
# A share. The kernel may spell its path in another way, but not its server.
//* | *:/*)
[ "${s%/}" != "${d%/}" ] || exit 1
case $type in
nfs*) [ "${s%%:*}" = "${d%%:*}" ] || exit 0 ;;
tmpfs | ext[234] | xfs | btrfs | zfs) exit 0 ;;
esac
exit 2
;;
*=*)
command -v findfs >/dev/null || exit 2
d=$(findfs "$d" 2>/dev/null) || exit 0
;;
esac
if [ -d "$(plain "$d")" ] && [ "${d#/}" != "$d" ] && [ "${type#fuse}" = "$type" ]; then
[ "$(stat -L -c %d:%i "$(plain "$d")")" != "$(stat -L -c %d:%i "$(plain "$1")")" ]
exit
fi
[ -b "$d" ] || exit 2
case $type in tmpfs | nfs* | cifs) exit 0 ;; esac
[ -b "$s" ] || exit 2
[ "$(readlink -f "$s")" != "$(readlink -f "$d")" ] || exit 1
# A file system on several disks has one UUID.
a=$(blkid -o value -s UUID "$s") b=$(blkid -o value -s UUID "$d")
case $a/$b in /* | */ | *=*) exit 2 ;; esac
[ "$a" != "$b" ]
