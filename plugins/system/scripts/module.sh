# The module $1 of the kernel. A part of the kernel itself may have no folder there.
case $0 in
there) [ -d "/sys/module/$1" ] || sed 's/.*\///; s/\.ko.*//; s/-/_/g' "/lib/modules/$(uname -r)/modules.builtin" 2>/dev/null | grep -qxF -- "$1" ;;
unload) modprobe -r "$1" || { [ "$(cat "/sys/module/$1/refcnt")" != 0 ] && echo "note: the module $1 is in use, and stays loaded"; } ;;
esac
