# Whether there is no such container. An engine that doesn't answer knows nothing.
e=$1
# Succeeds if a container has this name. The engines also take a name such as "db" for the beginning of an id.
has() { case $("$e" container inspect --format '{{.Name}}' "$1" 2>/dev/null) in "$1" | "/$1") ;; *) return 1 ;; esac; }
! has "$2" && "$e" ps -q >/dev/null
