# Runs the script $1 like `sh -e -c`, in the first shell that has pipefail. The other arguments are its $0, $1 and so on.
for shell in sh 'bash --posix' 'busybox ash' ksh mksh; do
  # shellcheck disable=SC2086 # A program and its arguments.
  if $shell -c 'set -o pipefail' </dev/null 2>/dev/null; then exec $shell -e -o pipefail -c "$@"; fi
done
echo "its sh has no \`set -o pipefail\`, and there is no bash, BusyBox, ksh or mksh: install one, or write the script without pipes" >&2
exit 126
