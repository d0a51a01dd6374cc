begin "$@"
if [ "$was" = - ]; then
if [ -z "$REST" ]; then enter; same || differs; fi
printf 'K\0unchanged\0'
exit
fi
enter_parent
same || differs
if [ "$was" = d ]; then
p=${R%/}/$2
case $p in
/bin | /boot | /dev | /etc | /home | /lib* | /media | /mnt | /opt | /proc | /root | /run | /sbin | /snap | /srv | /sys | /tmp | /usr | /var | \
/usr/bin | /usr/lib* | /usr/local | /usr/sbin | /usr/share | /var/lib | /var/log | /var/cache | /var/spool | /var/snap | /var/tmp)
fail denied "a directory of the system is never removed" ;;
esac
while read -r a b c d m rest; do
case $m in *\\*) m=$(printf "$(printf '%s' "$m" | sed 's/%/%%/g')x"); m=${m%x} ;; esac
case $m in "$p" | "$p"/*) fail denied "a file system is mounted at $m; unmount it first" ;; esac
done 2>/dev/null </proc/self/mountinfo
if [ "$6" = empty ]; then e=$(rmdir "$n" 2>&1) || [ -z "$(ls -A "$n" 2>/dev/null)" ] || fail conflict "it is not empty"
elif rm -f --one-file-system 2>/dev/null; then e=$(rm -rf --one-file-system -- "$n" 2>&1) || :
else e=$(rm -rf -- "$n" 2>&1) || :
fi
elif [ "$6" = empty ]; then fail conflict "it is no directory"
else
e=$(rm -f -- "$n" 2>&1) || :
fi
if [ -e "$n" ] || [ -L "$n" ]; then fail failed "${e:-it is still there}"; fi
changed .
