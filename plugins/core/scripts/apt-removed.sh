# Succeeds if the packages are gone. Called `purged`, their configuration files must be gone, too.
gone='not-installed|config-files'
[ "$0" != purged ] || gone=not-installed
for p; do ! dpkg-query --status "$p" 2>/dev/null | grep '^Status: ' | grep -qvE " ($gone)\$" || exit 1; done
