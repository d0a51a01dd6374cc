# Prints `damaged` if git can't read the clone $1, and `untidy` if it has changed files, locks or empty objects.
cd "$1" 2> /dev/null && [ -d .git ] || exit 0
g() { git --no-optional-locks --git-dir=.git "$@"; }
if ! changes=$(g status --porcelain --untracked-files=no) || ! g rev-list --quiet --max-count=1 --all; then
  echo damaged
elif [ -n "$changes$(find .git -name '*.lock' -o -path '.git/objects/??/*' -size 0)" ]; then
  echo untidy
fi
