# Adds a removed user again. Its own group may have gone with it.
name=$1 uid=$2 gid=$3 group=$4 home=$5 shell=$6 comment=$7 groups=$8
has_group() { cut -d: -f3 /etc/group | grep -qx "$gid"; }
if command -v useradd >/dev/null; then
  has_group || [ "$group" != "$name" ] || groupadd --gid "$gid" "$group"
  useradd --uid "$uid" --gid "$gid" --no-create-home --home-dir "$home" --shell "$shell" --comment "$comment" --groups "$groups" "$name"
else
  has_group || addgroup -g "$gid" "$group"
  adduser -D -H -u "$uid" -G "$group" -h "$home" -s "$shell" -g "$comment" "$name"
  for other in $(printf '%s\n' "$groups" | tr , ' '); do addgroup "$name" "$other"; done
fi
