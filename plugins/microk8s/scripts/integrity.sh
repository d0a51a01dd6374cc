# Prints what SQLite's own check says of the running datastore.
#   FOLDER
cd "$1" || exit
PATH=/snap/microk8s/current/bin:$PATH
exec timeout 120 dqlite -s file://cluster.yaml -c cluster.crt -k cluster.key k8s 'SELECT * FROM pragma_quick_check'
