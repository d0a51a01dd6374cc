# Works with a file of etcd's data on this host. $0 is the verb.
set -eu
path=$1

# Prints the size, the SHA-256, the digest at the end of a snapshot and that of the bytes before it, or null.
digest() {
  [ -e "$path" ] || { echo null; return; }
  size=$(wc -c < "$path")
  printf '{"size": %s, "sha256": "%s", "stored": "%s", "computed": "%s"}\n' "$size" \
    "$(sha256sum < "$path" | cut -c 1-64)" \
    "$(tail -c 32 "$path" | od -An -v -tx1 | tr -d ' \n')" \
    "$(head -c $((size > 32 ? size - 32 : 0)) "$path" | sha256sum | cut -c 1-64)"
}

case $0 in
  digest) digest ;;
  bytes) od -An -v -tx1 -j "$2" -N "$3" "$path" ;;
  # Prints the header of each page that begins with its own number. Other pages continue a value.
  headers) od -An -v -tx8 -w"$2" "$path" | awk '$1 == sprintf("%016x", NR - 1) { print $1, $2 }' ;;
  copy)
    umask 077
    cat < "$path" > "$2.part"
    sync "$2.part"
    mv "$2.part" "$2"
    ;;
  *) exit 2 ;;
esac
