unset ENV BASH_ENV CDPATH RB_P RB_X RB_D RB_S
RB_X=${RB_L-${LC_ALL-}}; unset RB_L; RB_L=$RB_X
LC_ALL=C; export LC_ALL
rb_locale() {
unset LC_ALL
[ -z "$RB_L" ] || { unset LC_CTYPE LC_COLLATE LC_NUMERIC LC_TIME LC_MONETARY; LANG=$RB_L; export LANG; }
}
for RB_X in /usr/local/sbin /usr/sbin /sbin /snap/bin; do
case ":$PATH:" in *":$RB_X:"*) ;; *) PATH="$PATH:$RB_X" ;; esac
done; export PATH
cd 2>/dev/null || cd /
RB_SETSID=$(command -v setsid); RB_PERL=
[ -n "$RB_SETSID" ] || RB_PERL=$(command -v perl)
readonly RB_SETSID RB_PERL
rb_exec() {
[ -z "$RB_SETSID" ] || exec "$RB_SETSID" "$@"
[ -z "$RB_PERL" ] || exec "$RB_PERL" -e 'use POSIX (); POSIX::setsid(); exec { $ARGV[0] } @ARGV or print STDERR "$ARGV[0]: $!\n"; exit 127' -- "$@"
exec "$@"
}
rb_temporary() {
umask 077
RB_T=$(mktemp -d "$1/runbook.XXXXXXXXXX") || return
echo >"$RB_T/.room" || { rm -rf "$RB_T"; return 1; }
echo "$RB_T"
} 2>/dev/null
rb_pid() {
RB_P=0
if cd -P /proc/self 2>/dev/null; then RB_P=${PWD##*/}; cd "$OLDPWD" 2>/dev/null || cd /; fi
}
