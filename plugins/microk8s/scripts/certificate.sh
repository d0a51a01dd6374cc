# Makes the certificate with which the members of a datastore know each other. $0 is the verb, and $1 the folder.
set -eu
cd "$1"

make_pair() {
  umask 007
  # dqlite checks the other side against the certificate's first DNS name.
  openssl req -x509 -newkey rsa:4096 -sha256 -days 3650 -nodes -subj /CN=k8s -keyout .new.key -out .new.crt \
    -addext "subjectAltName=DNS:$(uname -n),IP:127.0.0.1" -addext extendedKeyUsage=serverAuth,clientAuth
  chown --reference=. .new.key .new.crt
  chmod 660 .new.key .new.crt
  sync .new.key .new.crt
  rm -f cluster.crt
  mv .new.key cluster.key
  mv .new.crt cluster.crt
  sync .
}

case $0 in
  make) make_pair ;;
  is-whole) openssl x509 -noout -in cluster.crt && openssl pkey -noout -in cluster.key ;;
  *) exit 2 ;;
esac
