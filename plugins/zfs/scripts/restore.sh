# Undoes aside.sh. Whatever has taken the place of the dataset is kept under the name $after.
dataset=$1 aside=$2 after=$3
tab=$(printf '\t')
exists() { zfs get -H -o value type "$1" > /dev/null 2>&1; }
list() { zfs list -H -r -o "$1" -t filesystem,volume "$2"; }
if exists "$aside" && exists "$dataset"; then
  list mountpoint,mounted,canmount,name "$dataset" | sort -r | while IFS=$tab read -r _ mounted canmount name; do
    [ "$mounted" != yes ] || zfs unmount "$name"
    [ "$canmount" != on ] || zfs set canmount=noauto "$name"
  done
  list origin,name "$aside" | while IFS=$tab read -r origin name; do
    case $origin in "$dataset${name#"$aside"}@"*) zfs promote "$name" ;; esac
  done
  while exists "$after"; do after=$after.2; done
  zfs rename "$dataset" "$after"
  zfs set runbook:moved="$(date +%s)" "$after"
  echo "note: $dataset, with all that was written there since, was moved aside to $after"
fi
if exists "$aside"; then zfs rename "$aside" "$dataset"; fi
zfs inherit runbook:moved "$dataset"
zfs get -H -r -s local -o name runbook:canmount "$dataset" | while IFS= read -r name; do
  zfs set canmount=on "$name"
  zfs inherit runbook:canmount "$name"
done
