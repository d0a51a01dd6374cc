# Lets apt do $1 with the packages that follow. `has-all` succeeds if it could install them without a network.
verb=$1
shift
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_MODE=l
apt_get() { apt-get --yes --allow-change-held-packages --option DPkg::Lock::Timeout=300 "$@"; }
install() { apt_get --no-remove --allow-downgrades --option Dpkg::Options::=--force-confold install "$@"; }
case $verb in
  has-all)
    missing=$(install -qq --print-uris "$@") || exit
    ! printf '%s\n' "$missing" | grep -qE "^'[a-z+]*(http|ftp|mirror)"
    ;;
  download)
    # A broken repository may have nothing to do with these packages.
    apt_get update >&2
    install --download-only "$@" >&2
    ;;
  install) install "$@" ;;
  remove) apt_get remove "$@" ;;
  *) exit 64 ;;
esac
