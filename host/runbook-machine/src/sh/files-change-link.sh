begin "$@"
enter_parent
t=./$7
trap 'rm -f "$t"' EXIT
trap 'exit 1' HUP INT TERM PIPE
if [ "$was" = l ] && [ "$mark" = "$6" ]; then same || differs; printf 'K\0unchanged\0'; exit; fi
e=$(ln -s -- "$6" "$t" 2>&1) || fail failed "$e"
same || differs
place "$t"
trap - EXIT
changed .
