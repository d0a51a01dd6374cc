# Makes this machine disappear. Standard input has the seconds, or `off`, and on the next line the network interfaces.
read -r seconds
read -r interfaces
# The connection that has started this ends first.
sleep 10
[ "$seconds" != off ] || exec systemctl poweroff
# A queue without room drops all that the machine sends. Addresses and routes stay.
for interface in $interfaces; do tc qdisc replace dev "$interface" root pfifo limit 0; done
sleep "$seconds"
for interface in $interfaces; do tc qdisc del dev "$interface" root; done
