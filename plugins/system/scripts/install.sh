# Installs these packages of Debian, which another change needs.
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_MODE=l
command -v apt-get > /dev/null || { echo "install these packages first: $*" >&2; exit 1; }
apt-get --option DPkg::Lock::Timeout=300 update || :
apt-get --option DPkg::Lock::Timeout=300 --yes --no-remove --no-install-recommends install -- "$@"
