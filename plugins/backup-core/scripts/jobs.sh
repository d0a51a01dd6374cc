# Runs jobs side by side, and prints how each has ended.
#
#   sh -c THIS look|change LIBRARY... -- WIDTH FUNCTION ARG... [';' FUNCTION ARG...]... '&' [NEXT JOB '&']...
#
# The libraries define the functions. A look may only call those named look_*. WIDTH jobs run at a time.
# For each job, it prints `job CODE`, its output after `>`, and if it has failed, the end of its errors after `!`.
# Notes for the person who undoes a run stay as they are.
job_mode=$0
# shellcheck disable=SC2034 # The libraries use it.
notes=/var/lib/runbook-compose

fail() {
  printf '%s\n' "$*" >&2
  exit 1
}

# Shows a line while the job runs.
# shellcheck disable=SC2317 # The libraries call it.
progress() { printf '%s\n' "$*" >&3; }

call() {
  case $job_mode:$1 in
    look:look_* | change:[a-z]*_*) "$@" ;;
    *) fail "$1 can't be called in a $job_mode" ;;
  esac
}

# Runs the first of the jobs in the arguments.
run_first_job() {
  is_first_word=yes
  for job_word; do
    [ -z "$is_first_word" ] || set --
    is_first_word=
    case $job_word in
      '&') call "$@"; return ;;
      ';') call "$@"; set -- ;;
      *) set -- "$@" "$job_word" ;;
    esac
  done
}

wait_for_oldest() {
  wait "${running%% *}"
  code=$?
  running=${running#* } ended=$((ended + 1))
  codes="$codes $code"
  [ "$code" = 0 ] || result=1
}

print_results() {
  awk -v folder="$results" -v codes="$codes" 'BEGIN {
    jobs = split(codes, code, " ")
    for (job = 1; job <= jobs; job++) {
      print "job " code[job]
      while ((getline line < (folder "/" job ".out")) > 0) print (line ~ /^note: / ? "" : ">") line
      close(folder "/" job ".out")
      count = 0
      while (code[job] != 0 && (getline line < (folder "/" job ".err")) > 0) last[++count % 12] = line
      close(folder "/" job ".err")
      for (i = count > 12 ? count - 11 : 1; i <= count; i++) print "!" last[i % 12]
    }
  }'
}

# For lists of files, mawk takes a sixth of the time of gawk.
! command -v mawk > /dev/null || alias awk=mawk
while [ "$1" != -- ]; do
  eval "$1"
  shift
done
width=$2
shift 2

# A full disk must not keep a look from saying so, and /dev/shm isn't on one.
results=$(mktemp -d -p /dev/shm 2> /dev/null || mktemp -d) || exit
trap 'rm -rf "$results"' EXIT
trap 'exit 143' HUP INT TERM
exec 3>&2

running='' started=0 ended=0 codes='' result=0
while [ $# -gt 0 ]; do
  [ $((started - ended)) -lt "$width" ] || wait_for_oldest
  started=$((started + 1))
  # shellcheck disable=SC2034 # The libraries use it as the beginning of the names of temporary files.
  scratch=$results/$started.scratch
  (set -e; run_first_job "$@") < /dev/null > "$results/$started.out" 2> "$results/$started.err" &
  running="$running$! "
  while [ "$1" != '&' ]; do shift; done
  shift
done
while [ -n "$running" ]; do wait_for_oldest; done
print_results
# No plugin reads the answer of an undo, so its error also goes where the program looks for it.
[ "$job_mode $started $result" != 'change 1 1' ] || tail -n 1 "$results/1.err" >&2
exit "$result"
