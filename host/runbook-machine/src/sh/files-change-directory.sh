directory() {
begin "$@"
enter
d=.$REST
n=$d/$2
same || differs
if [ "$was" = - ]; then
umask 022
if [ -n "$REST" ]; then e=$(mkdir -p "$d" 2>&1) || fail failed "$e"; fi
mode=$6
if [ -n "$mode" ] || ! ours "" "$7" "$8"; then umask 077; mode=${6:-755}; fi
e=$(mkdir "$n" 2>&1) || fail failed "$e"
# A new directory inherits the setgid bit, unless a mode was given.
if [ -z "$6" ] && [ -n "$mode" ] && [ -g "$n" ]; then mode=2755; fi
dress "$mode" "$7" "$8" "$n"
changed "$n" "$d" .
elif attributes "$6" "$7" "$8" "$n"; then changed "$n" "$d" .; else printf 'K\0unchanged\0'; fi
}
