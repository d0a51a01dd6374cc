# Succeeds if a dataset has been moved aside.
aside=$1
zfs get -H -s local -o value runbook:moved "$aside" 2> /dev/null | grep -q .
