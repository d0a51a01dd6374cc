# Installs the restic at the address $1, whose SHA-256 is $2. One that is in the way stays beside it.
program=/usr/local/bin/restic
trap 'rm -f $program.new $program.new.bz2' EXIT
mkdir -p ${program%/*}
curl -gfsSL --retry 3 --connect-timeout 30 --speed-limit 100 -o $program.new.bz2 "$1"
found=$(sha256sum < $program.new.bz2 | cut -c-64)
[ "$found" = "$2" ] || { echo "$1 has the SHA-256 $found, and not $2" >&2; exit 1; }
bzip2 -df $program.new.bz2
chmod 755 $program.new
$program.new version
sync $program.new
[ ! -e $program ] || ln -f $program $program.before
mv -f $program.new $program
