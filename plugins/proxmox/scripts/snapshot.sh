# Succeeds if a snapshot is `there`, or `gone`.
path=$1 name=$2 wanted=$3
snapshots=$(pvesh get "$path" --output-format json) || exit 2
case $snapshots in
  *"\"name\":\"$name\""*) [ "$wanted" = there ] ;;
  *) [ "$wanted" = gone ] ;;
esac
