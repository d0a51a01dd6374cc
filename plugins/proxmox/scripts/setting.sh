# Prints the words of a guest's setting, sorted. With a fourth argument, it succeeds only if that is one of them.
tool=$1 guest=$2 key=$3 wanted=${4-}
config=$("$tool" config "$guest") || exit 2
words=$(printf '%s\n' "$config" | sed -n "s/^$key: //p" | tr ';,' '[\n*]' | sort)
printf '%s\n' "$words"
[ -z "$wanted" ] || printf '%s\n' "$words" | grep -qxF -e "$wanted"
