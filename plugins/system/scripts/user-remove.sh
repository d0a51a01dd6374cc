# Removes the user $1, and keeps the group of that name, which the tools would remove with it.
gid=$(awk -F: -v name="$1" '$1 == name { print $3 }' /etc/group)
if command -v userdel > /dev/null; then userdel "$1"; else deluser "$1"; fi
if [ -n "$gid" ] && ! cut -d: -f1 /etc/group | grep -qxF "$1"; then
  if command -v groupadd > /dev/null; then groupadd --gid "$gid" "$1"; else addgroup -g "$gid" "$1"; fi
fi
