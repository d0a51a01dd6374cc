# Brings the clone $1 back to the commit $2, on the branch $3 if it was on one.
path=$1 commit=$2 branch=$3
g() { git -c "safe.directory=$path" -C "$path" --git-dir=.git "$@"; }
old=$(g rev-parse HEAD)
if [ -n "$branch" ]; then set -- -B "$branch"; else set -- --detach; fi
g checkout --quiet "$@" "$commit"

# The clone of a user stays theirs.
owner=$(stat -L -c %u:%g "$path")
if [ "$(id -u)" = 0 ] && [ "${owner%:*}" != 0 ]; then
  cd "$path" || exit
  find .git -user 0 -exec chown -h "$owner" {} +
  g diff-tree -r -t -z --name-only --diff-filter=d "$old" HEAD | xargs -0 -r chown -h "$owner" --
fi
