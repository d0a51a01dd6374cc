# Reads or replaces the addresses of a name. $0 is the verb.
#   SERVER ZONE NAME KEY [ADDRESS...]
set -eu
server=$1 zone=$2 name=$3 key=$4
shift 4

look() {
  # dig also ends with 0 if the server refuses the key, but then it prints no record.
  dig -k "$key" "@$server" "$zone" SOA +short | grep -q '^[^;]'
  addresses=$(dig +short "@$server" "$name" A && dig +short "@$server" "$name" AAAA)
  printf '%s\n' "$addresses" | sort
}

update() {
  printf '%s\n' "server $server" "zone $zone" "update delete $name A" "update delete $name AAAA"
  for address; do
    case $address in *:*) type=AAAA ;; *) type=A ;; esac
    echo "update add $name 60 $type $address"
  done
  echo send
}

case $0 in
  look) look ;;
  set) update "$@" | nsupdate -k "$key" ;;
  *) exit 2 ;;
esac
