# Sets properties of a dataset, each given as NAME=VALUE.
dataset=$1
shift
for setting; do
  zfs set "$setting" "$dataset"
done
