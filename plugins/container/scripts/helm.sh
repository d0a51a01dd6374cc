n=$1 ns=$2 k=$3; shift 3
for f in "$HOME/.kube/config" /etc/rancher/k3s/k3s.yaml /etc/kubernetes/admin.conf /var/snap/microk8s/current/credentials/client.config; do
[ -n "$k" ] || [ ! -r "$f" ] || k=$f
done
[ -z "$k" ] || export KUBECONFIG="$k"
h=helm; command -v helm >/dev/null || h='microk8s helm3'
# A chart on this host may change without a new version.
chart=$(printf '%s\n' "$RUNBOOK_SPEC" | head -n 1)
files() { case $chart in /*) find -L "$chart" -name .git -prune -o -type f -exec sha256sum {} + | sort ;; esac; }
d="runbook $({ printf %s "$RUNBOOK_SPEC"; files; } | sha256sum | cut -c-64)"
manifest() { text=$($h get manifest "$n" -n "$ns" "$@") || exit; }
last() { $h history "$n" -n "$ns" --max 1 -o json 2>&1; }
# Fails if the cluster lacks one of the release's objects. Jobs and pods may go by themselves, and Helm before 3.11 can't tell.
is_complete() {
case $($h status --help) in
*--show-resources*) set -- --show-resources ;;
*) $h version --short | grep -qv '^v3' || return 0 ;;
esac
manifest
wanted=$(printf '%s\n' "$text" | grep '^kind:' | grep -cvE '[^A-Za-z](Job|Pod|[A-Za-z]*List)([^A-Za-z]|$)')
status=$($h status "$n" -n "$ns" "$@") || exit
printf '%s\n' "$status" | awk -v wanted="$wanted" '
/^(TEST SUITE|NOTES):/ { exit }
/^==> / { counts = $2 !~ /\/(Job|Pod)(\(related\))?$/; next }
counts && NF && $1 != "NAME" { found++ }
END { exit found + 0 < wanted + 0 }'
}
case $0 in
history) $h history "$n" -n "$ns" -o json 2>&1 ;;
same) last | grep "\"description\":\"$d\"" | grep -q '"status":"deployed"' && is_complete ;;
encrypted) for f; do ! grep -qsF 'ENC[AES256_GCM,' -- "$f" || printf '%s\n' "$f"; done ;;
gone) last | grep -qE 'release: not found|"status":"uninstalled"' ;;
set)
v='upgrade --install'; if last | grep -q '"status":"uninstalled"'; then v='install --replace'; fi
# shellcheck disable=SC2086 # The program and the verb may be several words.
printf %s "$RUNBOOK_VALUES" | $h $v "$n" "$@" -n "$ns" --create-namespace --wait --timeout 24h --description "$d" --values - ;;
back) $h rollback "$n" "$1" -n "$ns" --wait --timeout 24h ;;
# A rollback makes a new revision, so the objects of the release stand for it. $1 was the newest revision before the change, and $2 the one
# that an undo goes back to.
state)
newest=$(last)
case $newest in
*'release: not found'* | *'"status":"uninstalled"'*) ;;
*"\"revision\":$1,"*) manifest --revision "$2"; printf '%s\n' "$text" | sha256sum ;;
*'"status":"deployed"'*) manifest; printf '%s\n' "$text" | sha256sum ;;
*) printf %s "$newest" | sha256sum ;;
esac ;;
unset)
manifest
if printf '%s\n' "$text" | grep -qE '^kind: *"?PersistentVolumeClaim'; then
echo "uninstalling $n may delete its PVCs with their data: save them, then run \`$h uninstall $n -n $ns --keep-history\` and undo again" >&2
exit 1
fi
$h uninstall "$n" -n "$ns" --keep-history ;;
remove) $h uninstall "$n" -n "$ns" --keep-history ;;
esac
