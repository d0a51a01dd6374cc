# Gathers the facts about a login to an SFTP server: VERB ARGUMENT...
case $0 in
  public-key) cat /root/.ssh/runbook-backup.pub ;;
  settings) ssh -G "$@" ;;
  host-keys)
    name=$1
    shift
    for file; do
      case $file in \~/*) file=$HOME/${file#\~/} ;; esac
      [ ! -f "$file" ] || ssh-keygen -F "$name" -f "$file" || true
    done
    ;;
  *) exit 2 ;;
esac
