# Watches a cluster while one of its machines is away. With the argument `check`, it only prints what doesn't answer.
# Standard input has the address of that machine, its seconds away, and then a URL on each line.
read -r address
read -r seconds
urls=$(cat)
export KUBECONFIG=/etc/kubernetes/admin.conf LC_ALL=C
set -f

# A machine that refuses the connection is there, too.
machine() { said=$(timeout 2 bash -c ': < "/dev/tcp/$0/22"' "$address" 2>&1) || echo "$said" | grep -q refused; }
api() { kubectl --request-timeout 2s annotate --overwrite namespace default "node-failure-drill=$(date +%s)"; }
service() { curl -gsfk --max-time 2 --url "$1"; }

if [ "${1-}" = check ]; then
  machine || machine || echo "port 22 of $address"
  [ "$(kubectl --request-timeout 20s get --raw=/readyz 2> /dev/null)" = ok ] || echo "the API server in $KUBECONFIG"
  for url in $urls; do service "$url" > /dev/null || service "$url" > /dev/null || echo "$url"; done
  exit
fi

# Notes every second whether a command succeeds, until it's up when the machine should be back, or the time is over.
sample() {
  name=$1 state=down
  shift
  until [ -e over ] || { [ -e back ] && [ $state = up ]; }; do
    if "$@" > /dev/null 2>&1; then state=up; else state=down; fi
    echo "sample $name $(date +%s) $state" >> samples
    sleep 1
  done
}

is_away() { [ "$(grep '^sample machine ' samples | tail -n 2 | grep -c 'down$')" = 2 ]; }

: > samples
sample machine machine &
sample api api &
samplers=$!
for url in $urls; do
  sample "$url" service "$url" &
  samplers="$samplers $!"
done

deadline=$(($(date +%s) + 300))
until is_away || [ "$(date +%s)" -ge $deadline ]; do sleep 1; done
touch closed
if is_away; then
  sleep $((seconds > 15 ? seconds - 15 : 0))
  columns=NAMESPACE:.metadata.namespace,NAME:.metadata.name,WANTED:.spec.replicas,AVAILABLE:.status.availableReplicas
  workloads=$(kubectl --request-timeout 5s get deployments,statefulsets --all-namespaces --no-headers \
    --output "custom-columns=$columns") && printf '%s\n' "$workloads" | sed 's/^/workload /' >> samples
  sleep 25
fi
touch back
{ sleep 30; touch over; } &
# shellcheck disable=SC2086 # These are several processes.
wait $samplers
touch over
kubectl --request-timeout 5s annotate namespace default node-failure-drill- > /dev/null 2>&1
cp samples report.new
mv report.new report
