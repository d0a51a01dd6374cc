# Gives a node the keys and settings of its backup. $0 is the verb, $1 their archive, and $2 the one for the present files.
set -eu
umask 077
saved=$1 kept=$2
cd /

# kubeadm's control plane waits there until etcd has its data.
held_back='s,^etc/kubernetes/manifests/\(etcd\|kube-apiserver\|kube-controller-manager\|kube-scheduler\).yaml$,etc/kubernetes/runbook-stopped/\1.yaml,'

# An undo still needs these names when the archive is gone.
saved_files() {
  cat "$kept.names" 2> /dev/null || tar -tf "$saved" --quoting-style=literal | grep -v '/$' | sed "p; $held_back" | sort -u
}

present_files() { saved_files | while IFS= read -r file; do [ ! -e "$file" ] || printf '%s\n' "$file"; done; }

pack() {
  present_files | tar --verbatim-files-from -cf "$1.part" -T -
  sync "$1.part"
  mv "$1.part" "$1"
}

place() {
  if [ ! -e "$kept" ]; then
    # The pipe below would take a damaged archive for an empty one, and nothing would be kept.
    tar -tf "$saved" > /dev/null
    rm -f "$kept.names"
    names=$(saved_files)
    printf '%s\n' "$names" > "$kept.names"
    pack "$kept"
  fi
  (umask 022 && tar -xpf "$saved" --transform="$held_back")
  sync
  : > "$kept.placed"
}

put_back() {
  [ -e "$kept" ] || return 0
  [ -e "$kept.undone" ] || pack "$kept.undone"
  present_files | while IFS= read -r file; do rm -f "$file"; done
  tar -xpf "$kept"
  rm -f "$kept.placed"
  echo "note: the keys from before the undo are in $kept.undone"
}

case $0 in
  place) place ;;
  placed) [ -e "$kept.placed" ] ;;
  put-back) put_back ;;
  checksums) present_files | while IFS= read -r file; do sha256sum "$file"; done ;;
  *) exit 2 ;;
esac
