[ "$(awk -F: -v name="$1" '$1 == name { print $2 }' /etc/shadow)" = "$RUNBOOK_HASH" ]
