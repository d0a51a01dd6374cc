# Succeeds if a guest has this status. Only the guest itself is asked, since the cluster's statistics may be old.
tool=$1 guest=$2 wanted=$3
[ "$("$tool" status "$guest")" = "status: $wanted" ]
