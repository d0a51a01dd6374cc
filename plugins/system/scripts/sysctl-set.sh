# Sets the parameter $1 to $2. Some versions of sysctl end with exit code 0 if the kernel refuses.
sysctl -w "$1=$2" > /dev/null || exit
now=$(sysctl -n "$1" | tr -s '[:space:]' ' ' | sed 's/ $//')
[ "$now" = "$(printf %s "$2" | tr -s '[:space:]' ' ')" ] || { echo "the kernel hasn't taken $2: $1 is $now" >&2; exit 1; }
