# Writes the input to the path $1 in a folder that is in memory, and that only root can read.
set -eu
umask 077
case /$1/ in */../*) exit 2 ;; esac
mkdir -p "$(dirname "/run/runbook-pulumi/$1")"
cat > "/run/runbook-pulumi/$1"
