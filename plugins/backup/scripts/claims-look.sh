# Gathers facts for the backup and restore of PVCs: VERB ARGUMENT...
case $0 in
  opens)
    # restic would go on trying an unreachable server for a quarter of an hour.
    timeout 40 restic --no-lock --no-cache cat config > /dev/null
    ;;
  entries)
    entries=
    if [ -e "$1" ]; then entries=$(ls -A "$1/") || exit; fi
    if [ "$entries" = lost+found ]; then entries=$(ls -A "$1/lost+found") || exit; fi
    printf '%s' "$entries" | grep -cvxF lost+found || true
    ;;
  compare)
    # Says for each line of the input whether a saved file contains it. Neither is printed, since both are secret.
    saved=$(restic --no-lock --no-cache dump "$1" "$2") || exit
    while IFS= read -r line; do
      case $saved in *"$line"*) echo same ;; *) echo differs ;; esac
    done
    ;;
  machine-id) cat /etc/machine-id 2> /dev/null || cat /var/lib/dbus/machine-id ;;
  resolve) if [ -L "$1" ]; then readlink -f "$1"; else printf '%s\n' "$1"; fi ;;
  exists) [ -d "$1" ] ;;
  now) date +%s ;;
  leftovers) [ -e "/var/lib/runbook-claims/$1" ] || [ -e "/run/runbook-claims/$1" ] ;;
  has-folder) [ -d "/var/lib/runbook-claims/$1" ] ;;
  has-copies) [ -e "/var/lib/runbook-claims/$1/.folders" ] ;;
  nothing) ;;
  *) exit 2 ;;
esac
