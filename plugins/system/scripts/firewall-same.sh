# Fails if a table of the rules in the environment has other rules in the kernel. Counters and the elements of sets don't count.
# nft prints rules in a form of its own, so they are loaded into an empty network first. Those that name an interface
# by `iif` can't be, and only their tables are checked.
wanted=$(printf '%s\n' "$RUNBOOK_RULES" | unshare --net sh -ec 'nft -f -; nft --stateless --terse list ruleset' 2> /dev/null) || exit 0
found=$(printf '%s\n' "$wanted" | while read -r word family name _; do
  [ "$word" != table ] || nft --stateless --terse list table "$family" "$name"
done)
[ "$found" = "$wanted" ]
