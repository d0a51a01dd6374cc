# Copies the files of a volume out of a pod, or into it. They only pass through this host's kubectl.
#
#   out|in|is-in NAMESPACE POD UID FOLDER [ASIDE]                  the pod has the volume at /volume
#   run NAMESPACE POD UID COMMAND...
#   watch NAMESPACE NAME UID KIND SCRIPT ARG...                    starts claims-watch.sh; NAME is one of its workloads
#   unwatch NAMESPACE - - -
#   database NAMESPACE POD UID FOLDER CONTAINER MOUNT SCRIPT...    the scripts are pod-postgres.sh and its libraries
set -eu
PATH=$PATH:/usr/local/bin:/snap/bin
namespace=$1 pod=$2 uid=$3 folder=$4 aside=${5:-} container='' kind=pod
new=/volume/.runbook-new

fail() {
  printf '%s\n' "$*" >&2
  exit 1
}

# Sets $kubectl to the first of the usual ways that leads to this very pod.
find_kubectl() {
  own=$(getent passwd "${SUDO_USER:-${DOAS_USER:-root}}" | cut -d : -f 6)/.kube/config
  for kubectl in 'microk8s kubectl' 'k3s kubectl' 'kubectl --kubeconfig=/etc/kubernetes/admin.conf' "kubectl --kubeconfig=$own" \
    'kubectl --kubeconfig=/var/lib/runbook-datastore/kubeconfig'; do
    found=$($kubectl --request-timeout=30s -n "$namespace" get "$kind" "$pod" -o 'jsonpath={.metadata.uid}' 2> /dev/null) || continue
    [ "$found" != "$uid" ] || return 0
  done
  fail "no kubectl on this host reaches the cluster: install one, with a kubeconfig in $own"
}

in_pod() { $kubectl -n "$namespace" exec -i "$pod" ${container:+"--container=$container"} -- "$@"; }

# Prints the number of files in the folder $0, and their bytes.
# shellcheck disable=SC2016 # Another shell runs it.
amount='cd "$0" && find . -type f -exec stat -c %s {} + | awk "{ sum += \$1 } END { printf \"%d %.0f\\n\", NR, sum }"'

# A stream of kubectl can end early without an error.
compare() {
  there=$(in_pod sh -c "$amount" "$1" < /dev/null)
  here=$(sh -c "$amount" "$2")
  [ "$there" = "$here" ] || fail "the pod has $there files and bytes, and this host $here: the copy isn't whole"
}

# Makes the folder $part for a copy of a path in the pod.
begin_copy() {
  part=${folder%/*}/.part
  rm -rf "$folder" "$part" "$part.failed"
  needed=$(in_pod du -sk "$1" < /dev/null 2> /dev/null | cut -f 1)
  free=$(df -Pk "${folder%/*}" | awk 'NR == 2 { print $4 }')
  [ "$((${needed:?} * 2))" -le "$free" ] || fail "its copy takes $((needed / 1024)) MiB, more than half of the free room in ${folder%/*}"
  mkdir "$part"
  trap 'rm -rf "$part" "$part.failed"' EXIT
}

# Unpacks the archive that a command in the pod prints: FOLDER COMMAND...
# When a command ends, kubectl can lose what a slow reader hasn't taken yet. So 32 MiB of zeros follow, which tar skips.
receive() {
  target=$1
  shift
  # shellcheck disable=SC2016 # Another shell runs it.
  { in_pod sh -c '"$@" && head -c 33554432 /dev/zero' sh "$@" < /dev/null || : > "$part.failed"; } | tar -C "$target" --numeric-owner -xipf -
  [ ! -e "$part.failed" ] || exit 1
}

end_copy() {
  sync -f "$part"
  mv "$part" "$folder"
}

copy_out() {
  begin_copy /volume
  receive "$part" tar -C /volume --numeric-owner -cf - .
  compare /volume "$part"
  rm -rf "$part"/.runbook-before-*
  end_copy
}

copy_database() {
  container=$5 mount=$6 script=$7
  shift 7
  data=$(in_pod sh -c "$script" place "$mount" "$@" < /dev/null)
  case $data/ in *..*) exit 2 ;; ./*) ;; *) exit 2 ;; esac
  begin_copy "$mount"
  receive "$part" sh -c "$script" frame "$mount" "$@"
  [ -z "$(find "$part" -type l)" ] || fail "the volume has links"
  receive "$part/$data" sh -c "$script" files "$mount" "$@"
  # The list of the files comes last.
  tail -n 1 "$part/$data/backup_manifest" | grep -q Manifest-Checksum || fail "the copy of PostgreSQL isn't whole"
  end_copy
}

# Runs in the pod. $new.whole says that the old files are out of the way, so that this can be repeated.
# shellcheck disable=SC2016 # Another shell runs it.
exchange='set -e; cd /volume; new=$0 aside=$1
  if [ ! -e $new.whole ]; then
    [ -z "$aside" ] || { mkdir -p "$aside"; find . -mindepth 1 -maxdepth 1 ! -name ".runbook-*" ! -name lost+found -exec mv {} "$aside" ";"; }
    sync; : > $new.whole
  fi
  [ ! -d lost+found ] || rm -rf $new/lost+found
  chown "$(stat -c %u:%g $new)" . && chmod "$(stat -c %a $new)" . || echo "the volume keeps its owner and mode" >&2
  find $new -mindepth 1 -maxdepth 1 | while IFS= read -r entry; do [ -e "${entry##*/}" ] || mv "$entry" .; done
  sync'

fill() {
  entries=$(in_pod ls -A /volume < /dev/null)
  if ! printf '%s\n' "$entries" | grep -qxF "${new##*/}.whole"; then
    [ -n "$aside" ] || ! printf '%s\n' "$entries" | grep -qvxE '|lost\+found|\.runbook-.*' || exit 3
    in_pod sh -c "rm -rf $new && mkdir $new" < /dev/null
    tar -C "$folder" --numeric-owner -cf - . | in_pod tar -C $new --numeric-owner -xpf -
    compare $new "$folder"
  fi
  in_pod sh -c "$exchange" $new "$aside" < /dev/null
  : > "$folder.copied"
  sync "$folder.copied"
}

copy_in() {
  [ -e "$folder.copied" ] || fill
  in_pod rm -rf $new.whole $new < /dev/null
  rm -rf "$folder"
}

if [ "$0" = run ]; then
  shift 3
  find_kubectl
  in_pod "$@" < /dev/null
  exit
fi
token=/run/runbook-watch-$namespace
if [ "$0" = watch ]; then
  kind=$4 script=$5
  shift 5
  find_kubectl
  echo $$ > "$token"
  set -- sh -c "$script" "$token" $$ "$kubectl" "$namespace" "$@"
  systemd-run --quiet --collect "--setenv=PATH=$PATH" --setenv=HOME=/root "$@" 2> /dev/null || (setsid "$@" < /dev/null > /dev/null 2>&1 &)
  exit
elif [ "$0" = unwatch ]; then
  state=$(cat "$token" 2> /dev/null) || :
  rm -f "$token"
  [ "$state" != started ] || fail "this run was away for so long that the apps of $namespace were started: their copy may be torn"
  exit
fi
case $folder in *..* | *[!A-Za-z0-9_./-]*) exit 2 ;; /var/lib/runbook-claims/?*/?*) ;; *) exit 2 ;; esac
case $0 in
  out) (umask 077 && mkdir -p "${folder%/*}"); find_kubectl; copy_out ;;
  database) (umask 077 && mkdir -p "${folder%/*}"); find_kubectl; copy_database "$@" ;;
  in) find_kubectl; copy_in ;;
  is-in) [ -e "$folder.copied" ] && [ ! -e "$folder" ] ;;
  *) exit 2 ;;
esac
