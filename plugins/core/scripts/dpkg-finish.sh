# Finishes a change of packages that was cut off. One that is still under way is only waited for.
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_MODE=l
apt() {
  apt-get --option DPkg::Lock::Timeout=300 --yes --no-remove \
    --option Dpkg::Options::=--force-confdef --option Dpkg::Options::=--force-confold "$@"
}
apt check > /dev/null 2>&1 || :
[ -e /var/lib/dpkg/updates/0000 ] || exit 0

# This fails for a package whose dependencies aren't unpacked yet, which apt sees to.
dpkg --force-confdef --force-confold --configure --pending || :
torn=$(dpkg-query --show --showformat '${db:Status-Abbrev} ${binary:Package}\n' | sed -n 's/^i.R //p')
# shellcheck disable=SC2086 # a word for each package
apt --fix-broken --reinstall install $torn
