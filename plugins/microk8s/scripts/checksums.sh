# Prints the checksums of a datastore's files, without the certificate and its key.
#   FOLDER
cd "$1" || exit
find . -maxdepth 1 -type f ! -name cluster.crt ! -name cluster.key ! -name dqlite-lock -exec cksum {} + | sort -k 3
