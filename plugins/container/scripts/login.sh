# The login of the engine $1 at the registry $2, in the file that Docker and Podman both read.
e=$1 r=$2 d=${DOCKER_CONFIG:-$HOME/.docker}
f=$d/config.json
if [ "$e" = podman ]; then set -- --authfile "$f"; else set --; fi
known() { grep -qF "\"$r\"" "$f" 2>/dev/null; }
case $0 in
out) ! known ;;
in)
known || exit 1
# A helper that keeps passwords doesn't show them.
case $(tr -d ' \t\r\n' < "$f") in *"\"$r\":{}"*) exit 0 ;; esac
auth=$(printf '%s:%s' "$RUNBOOK_USER" "$RUNBOOK_PASSWORD" | base64 | tr -d '\n')
case $(tr -d ' \t\r\n' < "$f") in *"\"$r\":{\"auth\":\"$auth\""*) ;; *) exit 1 ;; esac
;;
login) printf '%s' "$RUNBOOK_PASSWORD" | "$e" login "$@" --username "$RUNBOOK_USER" --password-stdin "$r" ;;
logout) exec "$e" logout "$@" "$r" ;;
esac
