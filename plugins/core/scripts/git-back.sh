# Brings the clone $1 back to the commit $2, on the branch $3 if it was on one.
path=$1 commit=$2 branch=$3
if [ -n "$branch" ]; then set -- -B "$branch"; else set -- --detach; fi
git -c "safe.directory=$path" -C "$path" checkout --quiet "$@" "$commit"
