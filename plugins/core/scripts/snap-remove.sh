# Removes snaps. Their data stay in a snapshot, also where snapd makes none by itself.
if [ "$(snap get system snapshots.automatic.retention 2>/dev/null)" = no ]; then snap save "$@"; fi
snap remove "$@"
echo "note: the data of $* were moved into a snapshot, which may expire after 31 days: see \`snap saved\`"
