# Clones or fetches a repository, and checks out a commit: on a branch if one is named, and otherwise by itself.
repo=$1 path=$2 version=$3 commit=$4 branch=$5 force=$6
# Without --git-dir, git would pass over a damaged clone, and take a repository above it.
g() { git -c "safe.directory=$path" -C "$path" --git-dir=.git "$@"; }
if [ ! -e "$path/.git" ]; then
  git clone --quiet --no-hardlinks --no-checkout "$repo" "$path"
elif [ "$force" = --repair ]; then
  aside=$(mktemp -d "${path%/}.damaged-XXXXXX") force=--force
  git clone --quiet --no-hardlinks --no-checkout "$repo" "$aside/new" || { rm -rf "$aside"; exit 1; }
  mv "$path/.git" "$aside"
  mv "$aside/new/.git" "$path"
  rmdir "$aside/new"
  g read-tree "$commit"
  # The checkout also removes a folder in the place of a file, and a file in the place of a folder.
  { g diff -z --name-only --diff-filter=MT; g ls-files -z --killed --directory; } > "$aside/.git/differing"
  (cd "$path" && xargs -0 -r sh -c 'cp -a --parents -- "$@" "$0"' "$aside") < "$aside/.git/differing"
  sync -f "$aside"
  echo "its old .git and the files that differed are in $aside"
  old=$(g hash-object -t tree /dev/null)
else
  old=$(g rev-parse --quiet --verify HEAD) || old=''
  # The branches of a repository other than `origin` get names of their own. Without them, its commits would look local.
  remote=runbook
  [ "$(g config remote.origin.url)" != "$repo" ] || remote=origin
  if [ -n "$branch" ]; then
    set -- "+refs/heads/$branch:refs/remotes/$remote/$branch"
  elif [ "$version" = "$commit" ]; then
    set -- --tags "+refs/heads/*:refs/remotes/$remote/*"
  elif [ "$version" = HEAD ]; then
    set -- "+HEAD:refs/remotes/$remote/detached"
  else
    set -- "+refs/tags/$version:refs/tags/$version"
  fi
  g fetch --quiet "$repo" "$@"
  g cat-file -e "$commit^{commit}" 2> /dev/null || g fetch --quiet "$repo" "$commit"
fi
if [ -n "$branch" ]; then set -- -B "$branch"; else set -- --detach; fi
[ -z "${old-}" ] || edited=$(g -c core.quotePath=false diff --name-only --diff-filter=a HEAD)
g checkout --quiet "${force:---no-overwrite-ignore}" "$@" "$commit"

# If root updates the clone of a user, it stays theirs.
owner=$(stat -L -c %u:%g "$path")
if [ -n "${old-}" ] && [ "$(id -u)" = 0 ] && [ "${owner%:*}" != 0 ]; then
  cd "$path" || exit
  find .git -user 0 -exec chown -h "$owner" {} +
  g diff-tree -r -t -z --name-only --diff-filter=d "$old" HEAD | xargs -0 -r chown -h "$owner" --
  printf '%s\n' "$edited" | while IFS= read -r file; do [ ! -e "$file" ] || chown -h "$owner" -- "$file"; done
fi
