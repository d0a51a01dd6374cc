# Asks one node something, and changes nothing. $0 is the question.
set -eu
program=$1 config=$2 node=$3
shift 3
[ -z "$config" ] || export TALOSCONFIG="$config"
command -v "$program" > /dev/null || exit 127
seconds=30
talos() { timeout "$seconds" "$program" --nodes "$node" --endpoints "$node" "$@"; }

# Prints the keys of a resource with their indentation. Of its values, which may be secrets, it prints only images and
# types; "?" stands for any other. A machine configuration is YAML in a JSON string, or JSON from an old talosctl.
outline() {
  resource=$(talos get "$@" --output json)
  printf '%s\n' "$resource" |
    awk '/^    "spec": "/ { sub(/"spec": "/, "spec:\\n"); gsub(/\\\\/, ""); gsub(/\\n/, "\n        ") } 1' |
    awk '{ gsub(/\\r|\\?"|\047| #.*|,$/, "") }
      match($0, /^[ -]*[^ #:]+:( |$)/) {
        key = substr($0, 1, RLENGTH); value = substr($0, RLENGTH + 1)
        match(key, /^[ -]*/); depth = RLENGTH; key = substr(key, depth + 1)
        sub(/: ?$/, "", key); gsub(/ /, "", value)
        if (key !~ /^(spec|machine|type|kubelet|install|installer|extensions|image)$/) key = "other"
        if (value ~ /^([{]|\[|[{][}]|\[\]|null)$/) value = ""
        if (value != "" && key != "image" && key != "type") value = "?"
        print depth, key, value
      }'
}

# Only a machine without a configuration answers a caller who has no certificate.
is_fresh() { talos get machinestatus --insecure --output json | grep -q '"stage": "maintenance"'; }

case $0 in
  version) talos version ;;
  service) talos service "$1" ;;
  members) talos etcd members ;;
  status) talos etcd status ;;
  database) talos list /var/lib/etcd/member/snap/db ;;
  get) talos get "$1" --output json ;;
  config) outline machineconfig v1alpha1 ;;
  kubelet) outline kubeletspec ;;
  hardware)
    # Other kernel parameters may have tokens in them.
    parameters=$(talos read /proc/cmdline)
    printf '%s\n' "$parameters" | tr ' ' '\n' | sed -nE 's/^talos\.(platform|board)=/\1 /p'
    ;;
  health)
    seconds=$(($1 + 60))
    talos health --wait-timeout "$1s" 2>&1
    ;;
  revision)
    seconds=600
    folder=$(mktemp -d)
    trap 'rm -rf "$folder"' EXIT
    talos etcd snapshot "$folder/db"
    [ -z "${1:-}" ] || ! grep -qaF "$1" "$folder/db" || echo "has $1"
    ;;
  is-fresh) is_fresh ;;
  # These tell whether a change has been made.
  is-configured) ! is_fresh ;;
  etcd-is) talos service etcd | grep -q "^STATE  *$1" ;;
  is-off) ! talos version > /dev/null ;;
  has-version) talos version | sed -n '/^Server/,$p' | grep -qx ".*Tag: *$1" ;;
  has-kubelets)
    version=$1
    shift
    for node; do
      outline kubeletspec | grep -qE " image .*:v$version([-@].*)?\$"
    done
    ;;
  lacks-member)
    members=$(talos etcd members)
    case $members in *"$1"*) exit 1 ;; esac
    ;;
  *) exit 2 ;;
esac
