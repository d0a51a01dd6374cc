# Moves the file $2 aside with the script $1, and puts the earlier one back if $3 says that there was one.
aside=$1 path=$2 was=$3
if [ -n "$was" ] && [ ! -e "$path.before" ] && [ ! -h "$path.before" ]; then
  echo "the file that was at $path before isn't kept any more: a later download took its place" >&2
  exit 1
fi
sh -e -c "$aside" aside "$path"
[ -z "$was" ] || mv "$path.before" "$path"
