# Prints a checksum of all that is at and below each path: names, kinds, owners, modes and contents.
# Of files above 8 MiB, size and time stand for the content, unless this is called `whole`. Called `python`, it leaves byte code out.
largest=8192 skip=''
case $0 in
  whole) largest=2000000000 ;;
  python) skip=__pycache__ ;;
esac
list() {
  # What can't be read never counts as the same.
  find "$path" -name "$skip" -prune -o "$@" {} + || echo "unreadable $$"
}
for path; do
  [ -e "$path" ] || [ -h "$path" ] || { echo none; continue; }
  {
    list -exec stat -c '%f %u %g %N'
    list -type f ! -size "+${largest}k" -exec sha256sum
    list -type f -size "+${largest}k" -exec stat -c '%s %y %n'
  } | sort | sha256sum
done
