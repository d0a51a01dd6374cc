# Prints facts about this machine as NAME=VALUE, without root. A name may appear several times.
PATH=$PATH:/usr/local/bin:/usr/sbin:/sbin:/snap/bin
has() { command -v "$1" > /dev/null 2>&1; }

echo "uid=$(id -u)"
echo "name=$(uname -n)"
echo "arch=$(uname -m)"
echo "zone=$(date +%z)"
for program in sudo doas su; do ! has "$program" || echo "become=$program"; done
[ ! -d /run/systemd/system ] || echo "systemd=yes"

! has dockerd || echo "runs=docker"
[ ! -x /snap/bin/docker ] || echo "runs=docker"
cat /proc/[0-9]*/comm 2> /dev/null | grep -xE 'conmon|rootlesskit' | sort -u | sed 's/^/runs=/'
if ! has microk8s; then :
elif systemctl is-active --quiet snap.microk8s.daemon-apiserver-proxy 2> /dev/null; then echo "runs=microk8s-worker"
else echo "runs=microk8s"; fi
if [ -e /etc/systemd/system/k3s-agent.service ]; then echo "runs=k3s-agent"; elif has k3s; then echo "runs=k3s"; fi
if [ ! -e /etc/kubernetes/kubelet.conf ]; then :
elif [ -e /etc/kubernetes/pki/etcd ] || [ -e /etc/kubernetes/manifests/etcd.yaml ]; then echo "runs=kubeadm"
else echo "runs=kubeadm-worker"; fi
if has talosctl && [ -s "$HOME/.talos/config" ]; then echo "runs=talos"; fi
[ ! -d /usr/lib/unifi ] && [ ! -d /var/lib/unifi ] || echo "runs=unifi"
! has pvesh || echo "runs=proxmox"
if has zpool && [ -n "$(zpool list -H -o name 2> /dev/null)" ]; then echo "runs=zfs"; fi

ss -Hltn 2> /dev/null | awk -v ssh="${SSH_CONNECTION:-22}" '
  { sub(/.* /, "", ssh) } $4 !~ "^(127\\.|.::1.)|:(" ssh "|111|5355)$" { print "listens=yes"; exit }'
for address in $(hostname -I 2> /dev/null); do echo "address=$address"; done
cat /etc/resolv.conf /run/systemd/resolve/resolv.conf 2> /dev/null | awk '$1 == "nameserver" { print "dns=" $2 }'
echo "end=yes"
