# Changes one node, or saves its data. $0 is the verb.
set -eu
program=$1 config=$2 node=$3
shift 3
[ -z "$config" ] || export TALOSCONFIG="$config"
umask 077
seconds=900 endpoint=$node
talos() { timeout "$seconds" "$program" --nodes "$node" --endpoints "$endpoint" "$@"; }

# Saves etcd's data under a path, which never has a part of them. With "any", etcd's own file will do.
save() {
  path=$1 kind=$2 folder=$1.part
  rm -rf "$folder"
  mkdir "$folder"
  trap 'rm -rf "$folder"' EXIT
  seconds=300
  if ! talos etcd snapshot "$folder/db"; then
    [ "$kind" = any ] || exit 1
    rm -f "$folder"/*
    talos copy /var/lib/etcd/member/snap/db "$folder"
  fi
  chmod 600 "$folder/db"
  sync "$folder/db"
  mv "$folder/db" "$path"
}

# Resets the node without watching it, since it can't become healthy. Before 1.2, talosctl never watches.
reset() {
  case $("$program" reset --help) in *--wait*) set -- --wait=false "$@" ;; esac
  seconds=60
  talos reset --graceful=false "$@"
}

case $0 in
  save) save "$1" "$2" ;;
  wipe) reset --reboot --system-labels-to-wipe="$1" ;;
  erase) reset --reboot=false --system-labels-to-wipe="$1" ;;
  configure) talos apply-config --insecure --file "$1" ;;
  bootstrap) talos bootstrap "$@" ;;
  leave)
    talos etcd forfeit-leadership
    talos etcd leave
    ;;
  # An older Talos wants the member's name, not its id.
  remove) talos etcd remove-member "$1" || talos etcd remove-member "$2" ;;
  upgrade)
    seconds=2400
    case $1 in --through=*) endpoint=${1#*=}; shift ;; esac
    talos upgrade "$@"
    ;;
  upgrade-kubernetes)
    seconds=3600
    talos upgrade-k8s --to "$1"
    ;;
  *) exit 2 ;;
esac
