# Lets root on a host log in to an SFTP server: VERB ARGUMENT...
set -eu
umask 077
key=/root/.ssh/runbook-backup

# authorize LINE SFTP_ARGUMENT...   Only uses SFTP, since accounts for backups often have no shell.
authorize() {
  line=$1
  shift
  scratch=$(mktemp -d)
  trap 'rm -rf "$scratch"' EXIT
  cd "$scratch"
  set -- sftp -q -b - -o ConnectTimeout=15 -o StrictHostKeyChecking=yes "$@"
  names=$(printf '%s\n' '-mkdir .ssh' 'chmod 700 .ssh' 'ls -1a .ssh' | "$@")
  upload=put
  if printf '%s\n' "$names" | grep -q -x '\(\.ssh/\)\{0,1\}authorized_keys'; then
    echo 'get .ssh/authorized_keys keys' | "$@" > /dev/null
    if grep -q -x -F "$line" keys; then return; fi
    # This only sends the new end of the file, so a broken connection costs no other key.
    upload='put -a'
    [ -z "$(tail -c 1 keys)" ] || echo >> keys
  fi
  printf '%s\n' "$line" >> keys
  echo "$upload keys .ssh/authorized_keys" | "$@" > /dev/null
}

case $0 in
  make-key)
    mkdir -p "${key%/*}"
    [ -e $key ] || ssh-keygen -q -t ed25519 -N '' -C "runbook-backup@$1" -f $key
    public=$(ssh-keygen -y -f $key)
    printf '%s\n' "$public" > $key.pub
    ;;
  authorize) authorize "$@" ;;
  *) exit 2 ;;
esac
