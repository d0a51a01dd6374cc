# Gathers the facts for a restore, as lines of a key and a value. $0 is the verb, and $1 the text of in-use.sh.
eval "$1"
shift
export ETCDCTL_API=3

# Prints the first program that can restore snapshots, and whether it can bump the revision.
tool() {
  for program in etcdutl etcdctl; do
    help=$("$program" snapshot restore --help 2>&1)
    case $help in *--skip-hash-check*) echo "tool $program" ;; *) continue ;; esac
    case $help in *--bump-revision*) echo "bumps yes" ;; esac
    return
  done
}

# Prints a property of etcd's systemd unit.
unit() { systemctl show --property="$1" etcd.service 2> /dev/null | sed -n "s/^$1=//p"; }

# Prints the unit's variables and options, those that take precedence last. They may hold secrets.
unit_settings() {
  unit Environment
  unit EnvironmentFiles | while read -r file _; do grep -v '^ *[#;]' "$file" 2> /dev/null; done
  unit ExecStart
}

# Prints the values of one variable or option in $settings.
setting() {
  printf '%s\n' "$settings" | grep -oE -- "\"$1=[^\"]*\"|($1=|-$2[= ])(\"[^\"]*\"|'[^']*'|[^ \"']+)" |
    sed "s/^[^= ]*[= ]//; s/[\"']//g"
}

# Prints the user and the folders of etcd's unit.
unit_folders() {
  [ "$(unit LoadState)" = loaded ] || return 0
  echo "unit yes"
  settings=$(unit_settings)
  config=$(setting ETCD_CONFIG_FILE config-file | tail -n 1)
  [ ! -f "$config" ] || settings=$(sed -nE 's/^((data|wal)-dir): */--\1=/p' "$config")
  setting ETCD_DATA_DIR data-dir | sed 's/^/unit-data /'
  setting ETCD_WAL_DIR wal-dir | sed 's/^/unit-wal /'
  echo "unit-user $(unit User)"
}

# Prints the data folders that kubeadm and k3s use, and those in the usual places that have a member.
other_folders() {
  for manifest in /etc/kubernetes/manifests/etcd.yaml /etc/kubernetes/runbook-stopped/etcd.yaml; do
    [ ! -e $manifest ] || echo "pod yes"
  done
  # To stop etcd, people move its manifest to a folder nearby.
  cat /etc/kubernetes/etcd.yaml /etc/kubernetes/*/etcd.yaml 2> /dev/null | grep -B 3 'name: etcd-data' |
    sed -n 's/^ *path: */kubeadm /p'
  [ ! -d /var/lib/rancher/k3s/server/db/etcd ] || echo "k3s /var/lib/rancher/k3s/server/db/etcd"
  for data in /var/lib/etcd /var/lib/etcd/*; do
    [ ! -d "$data/member" ] || echo "found $data"
  done
}

# Prints what is in and beside a data folder, its owner, its free space and who uses it.
folder() {
  nearest=$1/member
  until [ -e "$nearest" ]; do nearest=$(dirname "$nearest"); done
  echo "owner $(stat -L -c %u:%g "$nearest")"
  df -Pk "$nearest" | awk 'NR == 2 { print "free-kib", $4 }'
  [ ! -d "$1" ] || echo "exists yes"
  if [ -L "$1" ] || mountpoint -q "$1" 2> /dev/null; then echo "fixed yes"; fi
  for entry in "$1"/* "$1".before*; do
    [ ! -e "$entry" ] || printf 'entry %s\n' "$entry"
  done
  sed 's/^/restored /' "$1/member/runbook-restored" 2> /dev/null
  [ -z "$(find "$1/member/snap/db" -newer "$1/member/runbook-restored" 2> /dev/null)" ] || echo "has-run yes"
  sed 's/^/restored-earlier /' "$1.restored" 2> /dev/null
  user_of "$1" | sed 's/^/user /'
}

# Prints the size, time and SHA-256 of a snapshot.
digest() {
  [ -f "$1" ] || { echo "missing yes"; return; }
  stat -L -c 'size %s' "$1" && stat -L -c 'modified %Y' "$1" || exit
  echo "sha256 $(sha256sum < "$1" | cut -c 1-64)"
  if is_locked "$1"; then echo "locked yes"; fi
}

# Prints the digest at the end of a snapshot, and that of the bytes before it.
checksums() {
  echo "stored $(tail -c 32 "$1" | od -An -v -tx1 | tr -d ' \n')"
  echo "computed $(head -c "$2" "$1" | sha256sum | cut -c 1-64)"
}

case $0 in
  host) tool; unit_folders; other_folders; ip -o address 2> /dev/null | awk '{ sub("/.*", "", $4); print "address", $4 }' ;;
  resolve) getent ahosts "$1" | awk '{ print "address", $1 }' ;;
  folder) folder "$1" ;;
  digest) digest "$1" ;;
  checksums) checksums "$1" "$2" ;;
  bytes) od -An -v -tx1 -j "$2" -N "$3" "$1" ;;
  status) "$2" snapshot status "$1" -w json ;;
  marked) [ "$(cat "$1/member/runbook-restored" 2> /dev/null)" = "$2" ] ;;
  *) exit 2 ;;
esac
