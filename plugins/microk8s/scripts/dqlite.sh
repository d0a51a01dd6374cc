# Talks to the running datastore of MicroK8s. $0 is the verb, and $1 the address and port of a member.
data=/var/snap/microk8s/current/var
PATH=/snap/microk8s/current/bin:$PATH

shell() {
  cd $data/kubernetes/backend &&
    timeout 60 dqlite -s file://cluster.yaml -c cluster.crt -k cluster.key -f json k8s "$1"
}

uses_dqlite() { [ -e $data/lock/ha-cluster ] && [ ! -e $data/lock/no-k8s-dqlite ]; }

case $0 in
  members) if uses_dqlite; then shell .cluster; else echo null; fi ;;
  remove) shell ".remove $1" ;;
  removed) members=$(shell .cluster) && ! printf '%s\n' "$members" | grep -qF "\"$1\"" ;;
  *) exit 2 ;;
esac
