# Starts stopped workloads again once the run's lease of the cluster has expired. It ends when the token changes.
# systemd would expand variables in braces, so there are none.
#
#   sh -c THIS TOKEN CONTENT KUBECTL NAMESPACE 'KIND/NAME --replicas=NUMBER'...
token=$0 own=$1 kubectl="$2 --request-timeout=30s" namespace=$3 last='' silence=0
shift 3
while sleep 10 && [ "$(cat "$token")" = "$own" ]; do
  lease=$($kubectl -n kube-system get lease runbook --ignore-not-found -o 'jsonpath={.spec.leaseDurationSeconds} {.spec.renewTime}') || continue
  if [ -z "$lease" ] || [ "$lease" = "$last" ]; then silence=$((silence + 10)); else last=$lease silence=0; fi
  [ -n "$last" ] && [ "$silence" -gt "$(echo "$last" | cut -d ' ' -f 1)" ] || continue
  echo started > "$token"
  # shellcheck disable=SC2086 # Each has two words.
  for workload; do $kubectl -n "$namespace" scale $workload --current-replicas=0; done
done
