# Downloads the URL $1 to the file $2, which appears only when it's complete.
url=$1 file=$2
trap 'rm -f "$file.part"' EXIT
umask 022
mkdir -p "${file%/*}" || exit
if command -v curl > /dev/null; then
  curl --silent --show-error --fail --location --retry 3 --output "$file.part" -- "$url" || exit
else
  wget --no-verbose --output-document "$file.part" -- "$url" || exit
fi
sync "$file.part"
mv "$file.part" "$file"
