RB_ID=$(id)
begin() {
near "$1" || fail failed "no permission to enter $1"
r=$R rest=$REST
[ "$3" = "${1%/}/$2" ] || jailed "${R%/}$REST/$2" "$3" || fail denied "it lies outside of what is granted"
R=$r REST=$rest
n=./$2 was=$4 mark=$5
}
same() {
case $was in
-) ! [ -e "$n" ] && ! [ -L "$n" ] ;;
f) [ -f "$n" ] && ! [ -L "$n" ] && { [ -z "$mark" ] || { sha "${mark#* }" <"$n" && [ "$RB_H" = "${mark% *}" ]; }; } ;;
d) [ -d "$n" ] && ! [ -L "$n" ] ;;
l) [ -L "$n" ] && t_=$(readlink "$n" && echo x) && [ "${t_%?x}" = "$mark" ] ;;
*) [ -e "$n" ] && ! [ -L "$n" ] ;;
esac
}
enter() {
cd -P "$R" 2>/dev/null || fail failed "no permission to enter $R"
[ "$PWD" = "$R" ] || fail conflict "its directory was moved meanwhile"
}
enter_parent() {
[ -z "$REST" ] || fail failed "the directory $R$REST does not exist; make it first"
enter
}
differs() { fail conflict "it is not any more what it was when it was looked at"; }
# Flushes these files and folders, and answers.
changed() { sync "$@" 2>/dev/null || :; printf 'K\0changed\0'; }
# Renames $1 to $n.
place() {
e=$(mv -f -T "$1" "$n" 2>&1) && return
# Some versions of mv lack -T, and some treat a link to a directory as that directory.
if [ -d "$n" ]; then [ -L "$n" ] && rm -f "$n" || fail conflict "a directory is there now"; fi
e=$(mv -f "$1" "$n" 2>&1) || fail failed "$e"
}
# True if new files here get the owner $2 and the group $3. Either may be empty.
ours() {
if [ -n "$2" ]; then case $RB_ID in "uid=$2("* | uid=*"($2) gid="*) ;; *) return 1 ;; esac; fi
if [ -n "$3" ]; then
case $RB_ID in *" gid=$3("* | *" gid="*"($3) groups="*) ;; *) return 1 ;; esac
! [ -g . ] || return 1
fi
}
# Gives $2 exactly the mode $1. With fewer than five digits, chmod keeps a directory's setuid and setgid bits.
set_mode() { chmod "0000$1" "$2" 2>&1; }
# Sets mode $1, owner $2 and group $3 of the new path $4. Empty values are skipped.
dress() {
if ! ours "$@"; then e=$(chown "${2:-}${3:+:$3}" "$4" 2>&1) || fixed "$PWD" || fail failed "$e"; fi
if [ -n "$1" ]; then e=$(set_mode "$1" "$4") || fixed "$PWD" || fail failed "$e"; fi
}
# Sets the attributes of an existing path. True if any changed.
attributes() {
a=$(held "$4") || fail failed "$a"
ids=${a%:*}
o=${2:-${ids%:*}}:${3:-${ids#*:}}
if [ "$o" != "$ids" ]; then e=$(chown "$o" "$4" 2>&1) || fail failed "$e"; fi
m=${1:-${a##*:}}
b=$(held "$4") || fail failed "$b"
if [ "$m" != "${b##*:}" ]; then e=$(set_mode "$m" "$4") || fail failed "$e"; fi
[ "$b" != "$a" ] || [ "$m" != "${a##*:}" ]
}
