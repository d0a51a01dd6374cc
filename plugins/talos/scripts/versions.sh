c=$1; shift
[ -z "$c" ] || export TALOSCONFIG="$c"
command -v talosctl >/dev/null || { echo 'talosctl is missing here: see https://www.talos.dev, or run this where you use it' >&2; exit 127; }
t() { timeout 30 talosctl --nodes "$n" --endpoints "$n" "$@"; }
for n do
v=$(t version) || { echo "$n does not answer" >&2; exit 1; }
m=$(t get machineconfig v1alpha1 --output yaml) || exit 1
# If a line of the configuration ends in a blank, as in a generated one, talosctl prints all of it as one quoted line.
m=$(printf '%s\n' "$m" | awk '/^spec: "/ { gsub(/\\n/, "\n") } 1')
printf '%s\t%s\t%s\t%s\n' "$n" \
"$(printf '%s\n' "$v" | sed -n '/^Server/,$ s/.*Tag: *//p' | head -n 1)" \
"$(printf '%s\n' "$m" | sed -n 's/^ *image: .*\/kubelet:v\{0,1\}\([0-9.]*\).*/\1/p' | head -n 1)" \
"$(printf '%s\n' "$m" | sed -n 's/^ *image: *\([^ ]*\/[a-z-]*installer[^: ]*\):.*/\1/p' | head -n 1)"
done
