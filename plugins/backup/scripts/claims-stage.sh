# Manages the temporary files of a namespace's backup: VERB NAMESPACE ARGUMENT...
# Objects and Secrets are in memory. Only root can read them.
set -eu
umask 077
case $1 in '' | *[!a-z0-9_-]*) exit 2 ;; esac
case ${2:-} in *..*) exit 2 ;; esac
objects=/run/runbook-claims/$1
copies=/var/lib/runbook-claims/$1

case $0 in
  clear) rm -rf "$objects" "$copies" ;;
  tidy) [ -d "$copies" ] || rm -rf "$objects" ;;
  write)
    mkdir -p "$(dirname "$objects/$2")"
    cat > "$objects/$2"
    ;;
  fetch)
    mkdir -p "$objects"
    restic --no-lock --no-cache dump "$2" "$3" > "$objects/$2.json"
    ;;
  copy)
    mkdir -p "$copies"
    : > "$copies/.folders"
    rm -rf "${copies:?}/$2"
    needed=$(du -sk "$3/" | cut -f 1)
    free=$(df -Pk "$copies" | awk 'NR == 2 { print $4 }')
    # The kubelet evicts pods from a node whose disk is nearly full.
    if [ "$((${needed:?} * 2))" -gt "$free" ]; then
      echo "a copy of $3 takes $((needed / 1024)) MiB, more than half of the free room in $copies" >&2
      exit 1
    fi
    # No PVC has a name that begins with a dot, so half a copy is never saved.
    rm -rf "$copies/.part"
    cp -a "$3/." "$copies/.part" || { rm -rf "$copies/.part"; exit 1; }
    sync -f "$copies"
    mv "$copies/.part" "$copies/$2"
    ;;
  *) exit 2 ;;
esac
