# Prints what an undo could destroy in the clone $1. Called `checkout`, that is its branch, its commit and the changes of tracked files.
# Called `clone`, it is also every other file, the settings, and the commits that no remote has.
path=$1
g() { git --no-optional-locks -c "safe.directory=$path" -C "$path" --git-dir=.git "$@"; }
[ -n "$(ls -A "$path" 2>/dev/null)" ] || exit 0
g symbolic-ref --quiet HEAD
g rev-parse HEAD
g -c diff.autoRefreshIndex=false diff --no-ext-diff --binary HEAD | sha256sum
[ "$0" = clone ] || exit 0
g rev-list --branches --not --remotes
g stash list
g config --local --list | grep -v '^branch\.'
cd "$path" || exit
{
  find . -path ./.git -prune -o -exec stat -c '%f %u %g %N' {} +
  find . -path ./.git -prune -o -type f -exec sha256sum {} +
  find .git/hooks -type f -exec sha256sum {} +
} | sort | sha256sum
