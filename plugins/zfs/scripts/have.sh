# Succeeds if a property has this value on all of these datasets.
property=$1 value=$2
shift 2
for dataset; do
  [ "$(zfs get -H -o value "$property" "$dataset" 2> /dev/null)" = "$value" ] || exit 1
done
