# The SSH key $1, of the type $2 with $3 bits and the comment $4: `usable`, `there`, `make`. The private half comes last, and whole.
p=$1
# Prints the public key that belongs to the private one.
public() { ssh-keygen -y -P '' -f "$p"; }
# Succeeds if the private key has a passphrase, so that it can't be compared.
is_locked() { public 2>&1 | grep -q 'incorrect passphrase'; }
case $0 in
usable)
[ -e "$p" ] || exit 1
if is_locked; then [ -s "$p.pub" ] || { echo "it has a passphrase, and $p.pub is missing" >&2; exit 3; }
else public > /dev/null || exit 3; fi
;;
there)
[ -e "$p" ] && [ -s "$p.pub" ] || exit 1
[ "$(public 2> /dev/null | cut -d ' ' -f 1,2)" = "$(tr -d '\r' < "$p.pub" | cut -d ' ' -f 1,2)" ] || is_locked
;;
make)
[ ! -s "$p.pub" ] || cp -p "$p.pub" "$p.pub.before" || exit
if [ -e "$p" ]; then
public > "$p.pub.new" && mv "$p.pub.new" "$p.pub" && exit
rm -f "$p.pub.new"
exit 1
fi
rm -f "$p.new" "$p.new.pub"
ssh-keygen -q -t "$2" -b "$3" -N '' -C "$4" -f "$p.new" && sync "$p.new" "$p.new.pub" && mv "$p.new.pub" "$p.pub" && mv "$p.new" "$p"
;;
esac
