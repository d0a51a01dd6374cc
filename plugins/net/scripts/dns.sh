# Reads or replaces the addresses of a name. $0 is the verb.
#   SERVER ZONE NAME KEY [ADDRESS...]
set -eu
server=$1 zone=$2 name=$3 key=$4
shift 4

# Prints the records of a type. An empty answer only counts if the server says that there are none.
records() {
  answer=$(dig +noall +comments +answer "@$server" "$name" "$1") || return
  printf '%s\n' "$answer" | grep -qE 'status: (NOERROR|NXDOMAIN),' || return
  printf '%s\n' "$answer" | awk '/^[^;]/ { print $5 }'
}

look() {
  # dig also ends with 0 if the server refuses the key, but then it prints no record.
  dig -k "$key" "@$server" "$zone" SOA +short | grep -q '^[^;]'
  addresses=$(records A && records AAAA)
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
