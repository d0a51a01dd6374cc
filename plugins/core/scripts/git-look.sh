# Prints facts about the clone $1: its branch, whether it has submodules or was never checked out, and the commits that it
# would lose if the branch $2 went to the commit $3.
path=$1 branch=$2 commit=$3
g() { git --no-optional-locks -c "safe.directory=$path" -C "$path" --git-dir=.git "$@"; }
# Succeeds if the clone has a revision.
has() { g rev-parse --quiet --verify "$1^{commit}" > /dev/null 2>&1; }

current=$(g symbolic-ref --quiet --short HEAD) && echo "branch $current"
[ ! -s "$path/.gitmodules" ] || ! g submodule status | grep -q '^[-+]' || echo submodules
g ls-files -v | sed -n 's/^h /hidden /p' | head -n 5
cd "$path" || exit
[ -e "$(g rev-parse --git-path index)" ] || [ -z "$(g ls-tree HEAD)" ] || echo unfinished

set --
[ -n "$current" ] || set -- HEAD
if [ -n "$branch" ] && has "refs/heads/$branch"; then set -- "$@" "refs/heads/$branch"; fi
[ $# -gt 0 ] || exit 0
set -- "$@" --not ${branch:+"--exclude=$branch"} --branches --remotes --tags
for fetched in "$commit" FETCH_HEAD; do
  if has "$fetched"; then set -- "$@" "$fetched"; fi
done
g log --max-count=5 --format='local %h %s' "$@" --
