# Prints those of the packages that are installed, and what somebody has installed that their removal would take along.
# It's called `apt`, `dnf`, or `file` with the file of one package.
manager=$0
case $0:$1 in
  file:*.rpm) manager=dnf; set -- "$(rpm -qp --qf '%{NAME}' "$1")" ;;
  file:*) manager=apt; set -- "$(dpkg-deb -W --showformat='${Package}' "$1")" ;;
esac
is_installed() {
  if [ "$manager" = dnf ]; then rpm --query "$1" >/dev/null
  else dpkg-query --status "$1" 2>/dev/null | grep -q '^Status: .* ok installed$'; fi
}
for name; do
  shift
  if is_installed "$name"; then echo "$name"; set -- "$@" "$name"; fi
done
[ $# -gt 0 ] || exit 0
if [ "$manager" = dnf ]; then
  rpm --erase --test "$@" 2>&1 | sed -n 's/.* is needed by (installed) \(.*\)-[^-]*-[^-]*$/\1/p' | sort -u
else
  apt-get --simulate remove "$@" | sed -n 's/^Remv \([^ ]*\).*/\1/p' | xargs apt-mark showmanual "$@" | sort -u
fi
