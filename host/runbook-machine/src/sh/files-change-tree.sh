# Exits with 3, because input is left unread.
fail() { printf 'X\0%s\0%s\0' "$1" "$2"; exit 3; }
begin "$@"
enter_parent
t=./$6
trap 'rm -rf "$t" "$t.tar"' EXIT
trap 'exit 1' HUP INT TERM PIPE
umask 077
e=$(mkdir "$t" 2>&1) || fail failed "$e"
e=$(take "$7" 2>&1 >"$t.tar") || fail failed "${e:-it could not be written}"
e=$(tar -xpf "$t.tar" -C "$t" 2>&1) || fail failed "$e"
rm -f "$t.tar"
sync -f "$t" 2>/dev/null || :
same || differs
place "$t"
trap - EXIT
changed .
