# With fewer than five digits, chmod leaves a folder its setgid bit. The slash leads through a link.
p=$1/ o=$2 d=$3 f=$4
# chown takes the setuid bit and the capabilities even from a file that has this owner already.
user=${o%%:*} group=''
case $o in *:*) group=${o#*:} ;; esac
[ -z "$user" ] || find "$p" ! -user "$user" -exec chown -h "$user" '{}' +
[ -z "$group" ] || find "$p" ! -group "$group" -exec chown -h ":$group" '{}' +
[ -z "$d" ] || find "$p" -type d -exec chmod "0000$d" '{}' +
[ -z "$f" ] || find "$p" -type f -exec chmod "0000$f" '{}' +
