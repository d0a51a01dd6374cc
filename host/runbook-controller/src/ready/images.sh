# Checks whether this host can pull images. The arguments are names of images, and folders of Compose stacks.
# Fails if the host has neither Docker nor Podman.
#
# Prints one line for each image: `STATE NAME [REASON]`. STATE is the registry's answer, `there`, `gone` or `unknown`,
# with `-kept` appended to the last two if this host has a copy. REASON explains an `unknown`.

# Docker before 20.10 needs this for `docker manifest`.
export DOCKER_CLI_EXPERIMENTAL=enabled
e=docker
command -v docker > /dev/null || e=podman
command -v "$e" > /dev/null || exit 1
# These are the registries that Docker trusts without a certificate. Without --insecure, `docker manifest` reports all
# of their images as missing.
open=$(docker info --format '{{range .RegistryConfig.IndexConfigs}}{{if not .Secure}}{{.Name}} {{end}}{{end}}' 2> /dev/null)

# of_stack FOLDER: prints the images of a stack, except those that it builds.
of_stack() {
  (cd "$1" && { docker compose config || docker-compose config; }) 2> /dev/null | awk '
    function end() { if (image != "" && !built) print image; image = ""; built = 0 }
    /^[^ ]/ { end(); on = /^services:/ }
    /^  [^ ]/ { end() }
    on && /^    image:/ { image = $2 }
    on && /^    build:/ { built = 1 }
    END { end() }'
}

look() {
  flag=
  case "$e $1" in "docker localhost:"* | "docker 127."*) flag=--insecure ;; esac
  case " $open" in *" ${1%%/*} "*) flag=--insecure ;; esac
  kept=
  if "$e" image inspect "$1" > /dev/null 2>&1; then kept=-kept; fi
  # shellcheck disable=SC2086 # An empty $flag must not become an argument.
  if why=$(timeout 20 "$e" manifest inspect $flag "$1" 2>&1 > /dev/null); then
    echo "there $1"
    return
  fi
  case $why in
    *"no such manifest"* | *"manifest unknown"* | *"name unknown"*) echo "gone$kept $1" ;;
    *) echo "unknown$kept $1 $(printf '%s\n' "${why:-no answer in 20 s}" | tail -n 1)" ;;
  esac
}

n=0
for it; do
  all=$it
  case $it in
    /*)
      all=$(of_stack "$it")
      [ -n "$all" ] || echo "unknown $it no Compose stack can be read there"
      ;;
  esac
  for image in $all; do
    look "$image" &
    # At most eight lookups run at once.
    n=$((n + 1))
    [ $((n % 8)) != 0 ] || wait
  done
done
wait
