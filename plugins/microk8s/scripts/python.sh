# Runs a Python script after the code that it builds on. MicroK8s has a Python, too.
#   LIBRARY SCRIPT ARGUMENT...
library=$1
script=$2
shift 2
python=$(command -v python3) || python=/snap/microk8s/current/usr/bin/python3
PATH=/snap/microk8s/current/bin:$PATH
exec "$python" -c "$library$script" "$@"
