# Succeeds if a server of k3s answers at the URL $1. The exit code is 127 without curl.
curl --silent --fail --insecure --max-time 5 --output /dev/null "$1/ping"
