# Finishes a change of packages that was cut off. One that is still under way is only waited for.
# If the host has rebooted since the step began, $1 says how many seconds ago that beginning was.
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_MODE=l
apt() {
  apt-get --option DPkg::Lock::Timeout=300 --yes --no-remove \
    --option Dpkg::Options::=--force-confdef --option Dpkg::Options::=--force-confold "$@"
}
field() { dpkg-query --show --showformat "\${$1}" "$package"; }
[ -d /var/lib/dpkg/info ] || exit 0
now=$(date +%s)
apt check > /dev/null 2>&1 || :
[ -e /var/lib/dpkg/updates/0000 ] || [ $# != 0 ] || exit 0
since=$((now - ${1:-0} - 2))
# apt writes the first file at the start of each change. Logs may be kept in memory.
[ $# != 0 ] || since=$(stat -c %Y /var/log/apt/eipp.log.xz 2> /dev/null) ||
  since=$(($(stat -c %Y /var/lib/dpkg/updates/0000) - 3600))

# dpkg calls a package installed before what its script has written is on disk. So those scripts run again. They only
# make files that are missing, so empty ones are moved out of their way.
changed=$(find /var/lib/dpkg/info -name '*.list' -newermt "@$since" -printf '%f\n')
put_back() {
  find /etc -xdev -name '*.runbook-empty' -empty | while IFS= read -r aside; do
    file=${aside%.*}
    if [ -e "$file" ]; then rm "$aside"; else mv "$aside" "$file" && echo "still empty: $file"; fi
  done
}
trap put_back EXIT
[ -z "$changed" ] || find /etc -xdev -type f -empty -newermt "@$since" ! -name '.*' ! -name '*.new' \
  ! -name '*.runbook-empty' -exec mv {} {}.runbook-empty \;
finished=
for list in $changed; do
  package=${list%.list}
  # The code is 1 for a package that dpkg doesn't know yet.
  status=$(field db:Status-Status) || [ $? = 1 ]
  case $status in
    installed | triggers-*) finished="$finished $package" ;;
  esac
done

# This fails for a package whose dependencies aren't unpacked yet, which apt sees to.
dpkg --force-confdef --force-confold --configure --pending || :
torn=$(dpkg-query --show --showformat '${db:Status-Abbrev} ${binary:Package}\n' | sed -n 's/^i.R //p')
# shellcheck disable=SC2086 # a word for each package
apt --fix-broken --reinstall install $torn

# This is the call of a reinstallation, without its download. dpkg-reconfigure would change the answers to debconf.
for package in $finished; do
  script=$(dpkg-query --control-path "$package" postinst)
  [ -z "$script" ] || DPKG_MAINTSCRIPT_NAME=postinst DPKG_MAINTSCRIPT_PACKAGE=${package%:*} \
    DPKG_MAINTSCRIPT_ARCH=$(field Architecture) DPKG_ADMINDIR=/var/lib/dpkg DPKG_ROOT='' \
    "$script" configure "$(field Version)"
done
dpkg --configure --pending
