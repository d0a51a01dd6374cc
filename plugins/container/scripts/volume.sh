# The volume $2 of the engine $1: `there`, or `settings`, which prints it as JSON.
case $0 in
there) "$1" volume inspect "$2" >/dev/null 2>&1 ;;
settings) "$1" volume inspect "$2" 2>/dev/null || "$1" ps -q >/dev/null ;;
esac
