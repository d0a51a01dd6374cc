# Manages the private folder in which a backup waits on the server. $0 is the verb, $1 k3s' data folder, and $2 the
# name of the recovery.
staged=$1/restore-$2
name=${3-}

# Unpacks the file $2. GNU's gzip also reads a zip archive with one file.
unpack() {
  if [ "$1" = gz ] || gzip -t < "$2" 2> /dev/null; then gzip -dc < "$2"
  elif command -v unzip > /dev/null; then unzip -p "$2"
  else busybox unzip -p "$2"
  fi
}

# Stores standard input as the file $name, if it has the expected size, and the checksum if one is given.
receive() {
  packing=$1 size=$2 checksum=$3 partial=$staged/$name.partial
  mkdir -p "${staged%/*}"
  umask 077
  mkdir -p "$staged"
  if [ -n "$packing" ]; then
    cat > "$partial.$packing"
    unpack "$packing" "$partial.$packing" > "$partial"
    rm "$partial.$packing"
  else
    cat > "$partial"
  fi
  [ -z "$checksum" ] || found=$(sha256sum < "$partial" | cut -c1-64)
  if [ "$(stat -c %s "$partial")" != "$size" ] || [ "${found-}" != "$checksum" ]; then
    echo "the copy differs from the file that was checked: if the backup has changed since, start a new run" >&2
    rm "$partial"
    exit 1
  fi
  sync -f "$partial"
  mv "$partial" "$staged/$name"
}

case $0 in
  receive) receive "$4" "$5" "$6" ;;
  received) [ -e "$staged/$name" ] ;;
  discard) rm -rf "$staged" ;;
  discarded) [ ! -e "$staged" ] ;;
  *) exit 2 ;;
esac
