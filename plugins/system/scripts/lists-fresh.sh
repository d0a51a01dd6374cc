# Succeeds if the package lists in $1 were fetched within the hour. Neither they nor apt's sources have changed since.
stamp=$1.runbook-fetched
[ -n "$(find "$stamp" -mmin -60 2> /dev/null)" ] || exit 1
while read -r name; do [ -e "$1/$name" ] || exit 1; done < "$stamp"
[ "$1" = /var/lib/apt/lists ] || exit 0
[ -z "$(find -L /etc/apt/sources.list /etc/apt/sources.list.d /etc/apt/sources.list.d/* -prune -newer "$stamp" 2> /dev/null)" ]
