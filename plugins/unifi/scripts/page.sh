# Prints the HTTP status and the URL of the controller's first page, and then what the controller says of itself.
url=https://127.0.0.1:8443
get() { curl --silent --show-error --insecure --noproxy 127.0.0.1 --max-time 20 "$@"; }
get --location --output /dev/null --write-out '%{http_code} %{url_effective}\n' $url/manage && get $url/status
