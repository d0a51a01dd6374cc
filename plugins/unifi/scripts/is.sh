# Succeeds if the controller is as $1 says. $2 is a version, and $3 the file of a package.
state=$1 version=${2-} package=${3-}
# shellcheck disable=SC2016 # The variables are those of dpkg.
case $state in
  stopped) systemctl is-active unifi | grep -qxE 'inactive|failed' ;;
  disabled) ! systemctl is-enabled --quiet unifi 2> /dev/null ;;
  held) apt-mark showhold unifi | grep -qx unifi ;;
  installed) dpkg-query -W -f '${db:Status-Status} ${Version}-' unifi 2> /dev/null | grep -q "^installed $version-" ;;
  downloaded) dpkg-deb -W --showformat '${Package} ${Version}-' "$package" 2> /dev/null | grep -q "^unifi $version-" ;;
  *) exit 64 ;;
esac
