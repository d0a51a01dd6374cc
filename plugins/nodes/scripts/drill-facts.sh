# Prints what a drill needs to know of a machine. $1 is the address of the node that disappears.
PATH=$PATH:/usr/sbin:/sbin
for program in systemd-run tc bash timeout curl; do
  if command -v $program > /dev/null; then echo "program $program"; fi
done
ip -o route show default | sed -n 's/.* dev \([^ ]*\).*/interface \1/p'
ip -o addr show to "$1" | awk '{ print "interface", $2 }'
# The kernel's own queues have the handle 0.
tc qdisc show 2> /dev/null | awk '$3 != "0:" && $6 == "root" { print "shaped", $5 }'
