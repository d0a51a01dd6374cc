# The network $2 of the engine $1: `there`, `gone`, or `settings`, which prints it as JSON.
e=$1 n=$2
# The engines also take a name such as "db" for the beginning of an id.
has() { [ "$("$e" network inspect --format '{{.Name}}' "$n" 2>/dev/null)" = "$n" ]; }
case $0 in
there) has ;;
gone) ! has && "$e" ps -q >/dev/null ;;
settings) if has; then "$e" network inspect "$n"; else "$e" ps -q >/dev/null; fi ;;
esac
