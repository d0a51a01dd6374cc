# Installs k3s as a server, from the installer at the URL $1, in the version $2. $0 is the verb.
PATH=$PATH:/usr/local/bin
case $0 in
  installed) command -v k3s > /dev/null && { systemctl cat k3s > /dev/null 2>&1 || [ -e /etc/init.d/k3s ]; } ;;
  install)
    apt="apt-get --option DPkg::Lock::Timeout=300 --yes"
    command -v curl > /dev/null || { $apt update || :; DEBIAN_FRONTEND=noninteractive $apt install curl ca-certificates; }
    installer=$(mktemp)
    trap 'rm -f "$installer"' EXIT
    curl --silent --show-error --fail --location --output "$installer" "$1"
    # An agent has the same program.
    [ ! -x /usr/local/bin/k3s ] || export INSTALL_K3S_SKIP_DOWNLOAD=true
    # If it started at the next boot, before it has the data, it would create an empty cluster.
    INSTALL_K3S_SKIP_ENABLE=true INSTALL_K3S_SKIP_START=true INSTALL_K3S_VERSION=$2 sh "$installer" server ;;
  *) exit 2 ;;
esac
