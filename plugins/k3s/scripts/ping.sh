# Asks for a server of k3s at the URL $1, and ends with the exit code of curl. That is 0 for any answer, also for the
# error of a server that is still starting.
curl --silent --show-error --insecure --noproxy '*' --max-time 5 --output /dev/null "$1/ping"
