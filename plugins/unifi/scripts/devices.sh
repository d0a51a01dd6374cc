# Logs in as $UNIFI_USER with $UNIFI_PASSWORD, and prints the controller's list of devices.
url=https://127.0.0.1:8443/api
cookies=$(mktemp) || exit
trap 'rm -f "$cookies"' EXIT
request() { curl --silent --show-error --fail --insecure --noproxy 127.0.0.1 --max-time 60 "$@"; }
escaped() { printf '%s' "$1" | sed 's/["\\]/\\&/g'; }

# The password goes through a pipe, since everybody on the machine can see arguments.
printf '{"username":"%s","password":"%s"}' "$(escaped "$UNIFI_USER")" "$(escaped "$UNIFI_PASSWORD")" |
  request --cookie-jar "$cookies" --header 'Content-Type: application/json' --data-binary @- $url/login > /dev/null ||
  exit 77
request --cookie "$cookies" $url/s/default/stat/device-basic
