# $0 says what is done. A mark says for as long as it takes that the data here belong to nobody yet.
k=/etc/kubernetes u=/etc/kubernetes/unfinished
ctl() { kubectl --kubeconfig $k/admin.conf --server https://127.0.0.1:6443 --tls-server-name kubernetes --request-timeout 30s "$@"; }
# Not the folder of the network plugins: containerd watches it, and sees nothing of what comes after it was removed.
clean() { kubeadm reset --force; rm -rf /etc/cni/net.d/* $u; }
api_version() { kubeadm config print join-defaults | grep -m 1 '^apiVersion: '; }
# This phase takes a version only from a configuration. Without one, it asks the internet.
upload_certs() {
printf '%s\nkind: ClusterConfiguration\nkubernetesVersion: %s\n' "$(api_version)" "$(kubeadm version --output short)" |
kubeadm init phase upload-certs --upload-certs --config /dev/stdin
}
begin() {
if [ -e $u ]; then
# The data may be in use by now, and whoever has looked counts them as a cluster.
if [ -e $k/kubelet.conf ] && [ -z "$(find $u -mmin -60)" ]; then
echo "kubeadm broke off here more than an hour ago, and its data may be in use by now: if not, run \`kubeadm reset\`" >&2
exit 1
fi
clean
fi
mkdir -p $k
: > $u
}
case $0 in
init)
a=$1; shift
case $a in *:*) a="[$a]" ;; esac
# DNS comes last: where it is there, only the mark was left.
if [ ! -e $u ] || ! ctl get --namespace kube-system deployment coredns --output name; then
begin
# Without a version it asks the internet for one. Tokens and keys are made when somebody joins, and never printed here.
kubeadm init --control-plane-endpoint "$a:6443" --kubernetes-version "$(kubeadm version --output short)" --skip-token-print "$@"
fi
rm -f $u ;;
invite)
# Without its key, a machine would join as a worker.
c=; [ "$1" = worker ] || c=$(upload_certs | tail -n 1 | grep -xE '[0-9a-f]{64}')
# kubeadm join ENDPOINT --token TOKEN --discovery-token-ca-cert-hash HASH
t=$(kubeadm token create --ttl 15m --print-join-command | grep '^kubeadm join ')
# shellcheck disable=SC2086 # Its words.
set -- $t
echo "$3 $5 $7 $c" ;;
again) begin ;;
join)
read -r e t h c || true
# Nobody may join under the name of a node that is ready, and the cluster takes up to a minute to notice that this one's kubelet has stopped.
w=0; [ ! -e $u ] || [ ! -e $k/kubelet.conf ] || w=60
begin
sleep $w
# In memory, for root alone: arguments are seen by everybody.
f=$(mktemp -p /run)
trap 'rm -f "$f"' EXIT
{
api_version
printf 'kind: JoinConfiguration\ndiscovery:\n  bootstrapToken:\n    apiServerEndpoint: "%s"\n    token: "%s"\n    caCertHashes: ["%s"]\n' "$e" "$t" "$h"
[ -z "$c" ] || printf 'controlPlane:\n  certificateKey: "%s"\n' "$c"
} > "$f"
kubeadm join --config "$f"
rm -f $u ;;
key)
mkdir -p $k/manifests $k/pki/etcd
umask 077
openssl ecparam -name prime256v1 -genkey -noout -out $k/pki/etcd/server.new
mv $k/pki/etcd/server.new $k/pki/etcd/server.key ;;
room) umask 077; mkdir -p /var/lib/etcd/member ;;
# The member is being removed, and nobody can start with its data any more: they're kept beside the folder. On a disk of its own, in it.
aside)
d=/var/lib/etcd n=0
while ls -l /proc/[0-9]*/fd 2>/dev/null | grep -qF " -> $d/member/"; do
n=$((n+1)); [ $n -lt 120 ] || { echo "etcd doesn't stop, although its manifest is gone: look at \`journalctl -u kubelet\`" >&2; exit 1; }
sleep 1
done
! mountpoint -q $d 2>/dev/null || d=$d/member
aside=$d.undone-$(date +%s)
if [ -e $d ]; then mv $d "$aside"; echo "note: $d was moved aside to $aside"; fi ;;
forget) ctl delete node --ignore-not-found "$1" ;;
reset)
# kubeadm deletes the data of etcd, with all that was created in the cluster since, and the keys that belong to them.
if [ -e /var/lib/etcd/member ]; then
aside=/var/lib/etcd.undone-$(date +%s)
mkdir -m 700 "$aside"
cp -a $k "$aside/kubernetes"
# Hard links get what etcd writes until it has stopped. From a disk of its own, it has to be a copy.
cp -al /var/lib/etcd/member "$aside/" 2>/dev/null || { rm -rf "$aside/member"; cp -a /var/lib/etcd/member "$aside/"; }
echo "note: the data of etcd and $k were moved aside to $aside"
fi
clean ;;
esac
