# Keeps the data of a stopped controller in the folder $2, or puts them back. `is-*` and `checksums` only look.
set -e
verb=$1 kept=$2 data=/var/lib/unifi
is_empty() { [ -d $data ] && [ -z "$(ls -A $data)" ]; }
case $verb in
  move)
    if [ ! -e "$kept" ]; then mv $data "$kept"; fi
    mkdir -p "$kept.empty"
    chown --reference="$kept" "$kept.empty"
    chmod --reference="$kept" "$kept.empty"
    mv -T "$kept.empty" $data
    ;;
  copy)
    rm -rf "$kept.part"
    cp -a $data "$kept.part"
    diff -rq --no-dereference $data "$kept.part" >&2
    sync -f "$kept.part"
    mv -T "$kept.part" "$kept"
    ;;
  put-back)
    [ -d "$kept" ] || exit 0
    if systemctl is-active --quiet unifi; then systemctl stop unifi; fi
    if [ -e $data ]; then
      mv -T $data "$kept.undone"
      echo "note: the controller's data from before the undo are in $kept.undone"
    fi
    mv -T "$kept" $data
    ;;
  is-moved) [ -d "$kept" ] && is_empty ;;
  is-copied) [ -d "$kept" ] && diff -rq --no-dereference $data "$kept" > /dev/null ;;
  checksums) find $data -type f -exec cksum {} + | sort ;;
  *) exit 64 ;;
esac
