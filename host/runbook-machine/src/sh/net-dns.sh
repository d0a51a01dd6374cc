s=$1 p=$2
if [ -z "$s" ]; then
while read -r a b c; do if [ "$a" = nameserver ]; then s=$b; break; fi; done 2>/dev/null </etc/resolv.conf
fi
[ -n "$s" ] || s=127.0.0.1
q() { printf "$1" | dd ibs=1 obs=4096 2>/dev/null; }
if command -v bash >/dev/null 2>&1 && command -v timeout >/dev/null 2>&1; then
q "$3" | bash -c 'exec 3<>"/dev/udp/$0/$1" || exit 7; dd ibs=1 obs=4096 >&3 2>/dev/null; exec timeout 3 dd bs=65536 count=1 <&3 2>/dev/null' "$s" "$p"
elif command -v python3 >/dev/null 2>&1; then
q "$3" | python3 -c 'import sys,socket as s
q=sys.stdin.buffer.read()
i=s.getaddrinfo(sys.argv[1],int(sys.argv[2]),0,s.SOCK_DGRAM)[0]
k=s.socket(i[0],s.SOCK_DGRAM);k.settimeout(3);k.connect(i[4]);k.send(q);sys.stdout.buffer.write(k.recv(65536))' "$s" "$p" 2>/dev/null
elif command -v nc >/dev/null 2>&1 && case $(nc -u 2>&1 </dev/null) in *"invalid option"*) false ;; esac then
q "$3" | nc -u -w 3 "$s" "$p"
else
echo "neither bash with timeout, nor python3, nor nc with UDP is there to ask a DNS server" >&2; exit 9
fi
exit 0
