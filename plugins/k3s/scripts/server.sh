# Describes a machine that is to be a server of k3s, with the data folder $1. Each line is one fact, with tabs between
# its parts.
data=$1
PATH=$PATH:/usr/local/bin:/usr/local/sbin

fact() {
  (IFS=$(printf '\t'); printf '%s\n' "$*")
}

runs() {
  if command -v systemctl; then systemctl is-active --quiet "$1"; else rc-service "$1" status; fi > /dev/null 2>&1
}

kubectl() {
  k3s kubectl --request-timeout=10s "$@" 2> /dev/null
}

# Prints a setting of the file $file, whose keys may be quoted.
setting() {
  sed -n "s/^[\"']*$1[\"']*: *[\"']*\([^\"' ]*\).*/\1/p" "$file"
}

if command -v k3s > /dev/null; then
  fact version "$(k3s --version | sed -n 's/^k3s version \([^ ]*\).*/\1/p')"
  if systemctl cat k3s > /dev/null 2>&1 || [ -e /etc/init.d/k3s ]; then fact installed; fi
fi
! runs k3s || fact runs
# An agent without a server never finishes starting.
if runs k3s-agent || { ! runs k3s && systemctl is-enabled --quiet k3s-agent 2> /dev/null; }; then
  fact agent
  # The installer writes each argument on a line of its own, in quotes.
  sed -n "s/^[[:space:]]*'\(--[a-z-]*\)[=' ].*/\1/p" /etc/systemd/system/k3s-agent.service 2> /dev/null |
    while read -r option; do fact agent-option "$option"; done
fi

fact restored "$(cat "$data/server/restored" 2> /dev/null)"
fact cluster "$(sed -n 's/^K10\([0-9a-f]*\)::.*/\1/p' "$data/server/token" 2> /dev/null)"
db=$data/server/db
written=$(find "$db/state.db" "$db/state.db-wal" "$db/etcd/member" -type f -exec stat -c %Y {} + 2> /dev/null |
  sort -n | tail -n 1)
[ -z "$written" ] || fact written "$written" "$(date -u -d "@$written" '+%Y-%m-%d %H:%M')"
if [ "$(kubectl get --raw=/readyz)" = ok ]; then
  fact ready
  created=$(kubectl get namespace kube-system '--output=jsonpath={.metadata.creationTimestamp}' | tr TZ '  ')
  if [ -n "$created" ] && seconds=$(date -u -d "${created% }" +%s); then fact created "$seconds" "${created%:*}"; fi
  ! namespaces=$(kubectl get namespaces --output=name) || fact namespaces "$(echo "$namespaces" | tr '\n' ' ')"
fi

fact node "$(uname -n)"
[ ! -e /etc/rancher/k3s/config.yaml ] || fact configured
for file in /etc/rancher/k3s/config.yaml /etc/rancher/k3s/config.yaml.d/*.yaml; do
  [ -e "$file" ] || continue
  [ -z "$(setting datastore-endpoint)" ] || fact endpoint-in "$file"
  [ -z "$(setting server)" ] || fact server "$(setting server)"
  [ -z "$(setting data-dir)" ] || fact data-dir "$(setting data-dir)"
  [ -z "$(setting node-name)" ] || fact node "$(setting node-name)"
done
service=$(cat /etc/systemd/system/k3s.service.env /etc/systemd/system/k3s.service 2> /dev/null)
! printf '%s\n' "$service" | grep -qi 'datastore.endpoint' || fact endpoint-in-service
fact data-dir-in-service "$(printf '%s\n' "$service" | tr -s "\\\\'\"= \t" '\n' |
  awk 'is_value { folder = $0 } { is_value = /^(--data-dir|-d|K3S_DATA_DIR)$/ } END { print folder }')"

for tool in curl apt-get psql mysql mariadb; do
  ! command -v $tool > /dev/null || fact tool $tool
done
ip -o addr 2> /dev/null | while read -r _ _ _ address _; do fact address "${address%/*}"; done
! mountpoint -q "$data/server" 2> /dev/null || fact mounted
existing=$data
until [ -e "$existing" ]; do existing=$(dirname "$existing"); done
fact free "$(df -Pk "$existing" | awk 'NR == 2 { print $4 }')"
