# Puts $5 of the snapshot $1 into the place of $6, or takes that back. What was there stays beside it, or in $s/before.
# shellcheck disable=SC2034,SC2154 # Variables are shared with the scripts beside it.
n=$3; eval "$1"; eval "$2"; shift 3
id=$1 again=$2 left=$3 kind=$4 src=$5 dst=$6; shift 6
me=$(mark "$dst"); h=$s/half/$me
mkdir -p "$s/half" "$s/done" "$s/before"; chmod 700 "$s"
t=$(grep . "$h" 2>/dev/null) || t=$(date +%Y%m%d-%H%M%S)
old=''
trap unheld EXIT
trap 'exit 143' HUP INT TERM
# From here on the place is neither the old nor the new one. Whoever comes next finishes it.
begun() { printf '%s\n' "$t" > "$h"; sync "$h" "$s/half"; }
# Flushes the disk of $1, and then makes the marker $2.
reached() { sync -f "$1"; : > "$2"; sync "$2" "$s/half"; }
is() { [ -e "$1" ] || [ -L "$1" ]; }
fetched() {
rm -rf "$2"; mkdir -p "$2"; chmod 700 "$2"
restic_restore "$id" --no-lock --target "$2" --include "$(printf %s "$1" | sed 's/[][*?\\]/\\&/g')" || { rm -rf "$2"; exit 1; }
is "$2$1" || { rm -rf "$2"; die "the snapshot $id has no $1"; }
}
# Nobody may write there meanwhile.
unused() {
command -v "$e" >/dev/null && a=$("$e" ps -q 2>/dev/null) && [ -n "$a" ] || return 0
# shellcheck disable=SC2086 # A word for each container.
a=$("$e" inspect -f '{{range .Mounts}}{{.Source}}{{"\t"}}{{$.Name}}{{"\n"}}{{end}}' $a | P=$1 awk -F "$tab" '
{ p = ENVIRON["P"]; if ($1 != "" && $2 !~ /runbook-hold/ && ($1 == p || index(p, $1 "/") == 1 || index($1, p "/") == 1)) print $2 }' | sort -u | tr '\n' ' ')
[ -z "$a" ] || die "$1 is in use by the container ${a#/}: add it to stop_containers"
}
# The entries of a folder that is a disk of its own, which cannot be renamed.
moved() { find "$1" -mindepth 1 -maxdepth 1 ! -name '.runbook*' ! -name lost+found -exec sh -c 'd=$1; shift; mv "$@" "$d"' sh "$2" {} +; }
# With fewer than five digits, chmod leaves a folder its setgid bit.
like() { chown "$(stat -c %u:%g "$1")" "$2"; chmod "0000$(stat -c %a "$1")" "$2"; }
# Notes the folders above $1 that are missing. The note outlasts a restore that breaks off after it has made them.
note_parents() {
  parent=${1%/*}
  while [ -n "$parent" ] && ! is "$parent"; do
    printf '%s\n' "$parent" >> "$s/parents-$me"
    parent=${parent%/*}
  done
}
# Gives the noted folders the owners and modes that they have in the restored tree $1.
own_parents() {
  [ -e "$s/parents-$me" ] || return 0
  while IFS= read -r parent; do
    [ ! -d "$1$parent" ] || like "$1$parent" "$parent"
  done < "$s/parents-$me"
  rm "$s/parents-$me"
}
put() {
p=$2; ! mountpoint -q "$2" || p=$2/.runbook
if [ "$p" != "$2" ]; then
  inner=$(find "$2/" -mindepth 1 -maxdepth 1 -type d -exec mountpoint -q {} \; -print)
  [ -z "$inner" ] || die "another file system is mounted at $inner, and can't be moved aside: unmount it first"
fi
new=$p.new old=$p.before-$t
[ "$1" != "$2" ] || note_parents "$2"
if [ ! -e "$h.in" ]; then fetched "$1" "$new"; begun; reached "$new" "$h.in"; fi
own_parents "$new"
if [ "$p" != "$2" ]; then
if [ ! -e "$h.out" ]; then mkdir -p "$old"; moved "$2" "$old"; reached "$old" "$h.out"; fi
if is "$new$1"; then moved "$new$1" "$2"; like "$new$1" "$2"; fi
rmdir "$old" 2>/dev/null || :
elif is "$new$1"; then
rmdir "$2" 2>/dev/null || :
if is "$2" && ! is "$old"; then mv "$2" "$old"; fi
! is "$2" || die "somebody made $2 again while it was restored: move it away, then go on"
mkdir -p "${2%/*}/"
mv "$new$1" "$2"
fi
rm -rf "$new"
sync -f "${new%/*}/"
is "$old" || old=''
}
# What is in a database now, as a dump.
kept() {
old=$s/before/$me-$t
case $("${k}_there") in none | 0) [ -e "$old" ] || old='' ;; *)
if [ ! -e "$old" ]; then rm -rf "$old.part"; mkdir "$old.part"; "${k}_dump" "$old.part"; sync -f "$old.part"; mv "$old.part" "$old"; fi ;; esac
}
postgres_swap() { # The database gets the name $1, and $2 takes its place.
ask template1 "alter database \"$x\" allow_connections false"
ask template1 "select pg_terminate_backend(pid) from pg_stat_activity where datname in ('$x', '$2')" >/dev/null
sleep 1
ask template1 "begin; alter database \"$x\" rename to \"$1\"; alter database \"$2\" rename to \"$x\"; commit" || { ask template1 "alter database \"$x\" allow_connections true"; exit 1; }
ask template1 "alter database \"$1\" allow_connections true"
}
# Under another name, TimescaleDB's own jobs would stand still: the same call that ends a restore starts them.
postgres_jobs() {
[ -z "$(ask "$x" "select 1 from pg_extension where extname = 'timescaledb'")" ] || ask "$x" 'select public.timescaledb_post_restore()' >/dev/null || :
}
# A database without tables, as a new server has one, is only kept as a dump.
postgres_put() {
  postgres_fill "$1" "$x.new" ''
  there=$(postgres_there)
  dump=$s/before/$me-$t
  if [ "$there" = 0 ]; then mkdir -p "$dump"; postgres_dump "$dump"; fi
  if [ "$there" = none ]; then
    ask template1 "alter database \"$x.new\" rename to \"$x\""
  else
    old=$x.before-$t
    postgres_swap "$old" "$x.new"
    if [ "$there" = 0 ] && at dropdb "$old" </dev/null; then old=$dump; fi
  fi
  postgres_jobs
}
mariadb_put() { kept; begun; mariadb_fill "$1" "$x" ''; }
redis_put() { kept; begun; redis_fill "$1"; }
sqlite_put() {
sqlite_file; unused "$f"
old=$f.before-$t
read -r a b < "$1/about"
# Its owner has to write the log beside it.
[ -d "${f%/*}/" ] || { mkdir -p "${f%/*}"; chown "$a" "${f%/*}"; }
cp "$1/dump" "$f.new"; chown "$a" "$f.new"; chmod "$b" "$f.new"; sync "$f.new"
begun
# An old log beside it would be played over it.
if ! is "$old"; then for a in -wal -shm -journal ''; do ! is "$f$a" || mv "$f$a" "$old$a"; done; fi
mv "$f.new" "$f"; sync -f "$f"
is "$old" || old=''
}

if [ "$0" = back ]; then
[ ! -e "$h" ] || die "the restore of $dst broke off in the middle: run it again first, then undo it"
[ -e "$s/done/$me" ] || exit 0
{ read -r a; read -r old || :; } < "$s/done/$me"
t=restored-$t aside=''
case $kind in
database)
url "$dst"
case $k in
postgres)
case $old in "$s"/before/*) postgres_fill "$old" "$x.new" ''; old=$x.new ;; esac
if [ -n "$old" ]; then postgres_swap "$x.$t" "$old"; postgres_jobs; else ask template1 "alter database \"$x\" rename to \"$x.$t\""; fi
aside="the database $x.$t" ;;
sqlite)
sqlite_file; unused "$f"
for a in -wal -shm -journal ''; do ! is "$f$a" || mv "$f$a" "$f.$t$a"; [ -z "$old" ] || ! is "$old$a" || mv "$old$a" "$f$a"; done
aside=$f.$t ;;
*)
was=$old; kept; aside=$old
if [ -n "$was" ]; then "${k}_fill" "$was" "$x" ''
elif [ "$k" = redis ]; then at sh -c '"$REDIS-cli" -p "$REDIS_PORT" flushall' </dev/null >/dev/null
else at mariadb -e "drop database \`$x\`" </dev/null; fi ;;
esac ;;
*)
p=$dst; [ "$kind" = path ] || { mounted "$dst"; p=$m; }
unused "$p"
if mountpoint -q "$p"; then
aside=$p/.runbook.$t
mkdir -p "$p/.runbook.$t"; moved "$p" "$p/.runbook.$t"; [ -z "$old" ] || { moved "$old" "$p"; rmdir "$old"; }
else
aside=$p.$t
! is "$aside" || die "$aside is in the way: move it away first"
mv "$p" "$aside"
if [ -n "$old" ]; then mv "$old" "$p"; elif [ "$kind" = volume ]; then mkdir "$p"; like "$p.$t" "$p"; fi
fi ;;
esac
rm -f "$s/done/$me" "$s/half/rest"
[ -z "$aside" ] || echo "note: what was restored to $dst, and all that was written there since, was moved aside to $aside"
exit 0
fi

case $kind in
path) unused "$dst"; put "$src" "$dst" ;;
volume)
new=
"$e" volume inspect "$dst" >/dev/null 2>&1 || { "$e" volume create "$@" "$dst" >/dev/null; new=yes; }
mounted "$dst"
# On another machine, such as a share of the NAS.
if [ -n "$new" ] && [ -n "$(ls -A "$m")" ]; then echo "warning: kept the volume $dst: it has data already, so it was not restored"
else unused "$m"; put "$src" "$m"; fi ;;
database)
url "$dst"
fetched "$src" "$s/restore"
"${k}_put" "$s/restore$src"
rm -rf "$s/restore" ;;
esac
# While others are still to come, what was stopped stays so.
if [ "$left" = 0 ]; then rm -f "$s/half/rest"; else : > "$s/half/rest"; fi
case $kind in path) filled=$dst ;; volume) filled=$m ;; *) filled='' ;; esac
empty=''; if is_empty "$filled"; then empty=empty; fi
printf '%s %s\n%s\n%s\n' "$id" "$again" "$old" "$empty" > "$s/done/$me"
sync "$s/done/$me" "$s/done"
rm -f "$h" "$h.in" "$h.out"
printf 'old\t%s\n' "$old"
