# What all scripts here share. $n is the name of the backup.
# shellcheck disable=SC2034,SC2154 # Variables are shared with the scripts beside it.
s=/var/lib/runbook-backup/$n d=/var/lib/runbook-backup/$n/data
tab='	'
e=docker; command -v docker >/dev/null || e=podman
export RESTIC_CACHE_DIR="${RESTIC_CACHE_DIR:-/var/cache/restic}" RESTIC_PROGRESS_FPS=0.2
die() { printf '%s\n' "$*" >&2; exit 1; }
# True for a folder without data. A new file system has an empty lost+found.
is_empty() {
  [ -d "$1" ] && entries=$(ls -A "$1/") || return 1
  [ -z "$entries" ] || { [ "$entries" = lost+found ] && is_empty "$1/lost+found"; }
}
# A file name for a path or a URL.
word() { printf %s "$1" | tr -c 'A-Za-z0-9.-' _; }
# The same for what is restored: no two have the same.
mark() { printf '%s-%s' "$(word "$1")" "$(printf %s "$1" | cksum | cut -d ' ' -f 1)"; }
# Restores with holes in sparse files, where restic can: from version 0.15.
restic_restore() {
  if restic restore --help | grep -e --sparse >/dev/null; then set -- "$@" --sparse; fi
  restic restore "$@"
}
# Lists behind words such as -paths go to files, a line for each element.
wanted() {
rm -rf "$s/want"; mkdir -p "$s/want"; chmod 700 "$s"
for a in paths exclude volumes databases containers services tags attach; do : > "$s/want/$a"; done
w=
for a; do
case $a in
-paths | -exclude | -volumes | -databases | -containers | -services | -tags | -attach) w=${a#-} ;;
*) printf '%s\n' "$a" >> "$s/want/$w" ;;
esac
done
}
# Stops what runs of the wanted containers and services. What they are is noted first, so that they are started again also after a crash.
quiet() {
while read -r a <&3; do
r=$("$e" container inspect -f '{{.State.Running}}' "$a") || die "there is no container $a here"
[ "$r" != true ] || printf 'container %s\n' "$a" >> "$s/stopped"
done 3< "$s/want/containers"
while read -r a <&3; do
systemctl cat "$a" >/dev/null || die "there is no service $a here"
! systemctl is-active --quiet "$a" || printf 'service %s\n' "$a" >> "$s/stopped"
done 3< "$s/want/services"
[ -e "$s/stopped" ] || return 0
sync "$s/stopped" "$s"
while read -r w a <&3; do
echo "stop $a"
if [ "$w" = container ]; then "$e" stop "$a" >/dev/null; else systemctl stop "$a"; fi
done 3< "$s/stopped"
}
# Starts it again, the last one first.
released() {
[ -e "$s/stopped" ] || return 0
if [ -n "$(ls "$s/half" 2>/dev/null)" ]; then echo "a restore is not finished: what it stopped stays stopped" >&2; return 0; fi
b=
sed '1!G;h;$!d' "$s/stopped" > "$s/start"
while read -r w a <&3; do
if [ "$w" = container ]; then "$e" start "$a" >/dev/null || b="$b $a"; else systemctl start "$a" || b="$b $a"; fi
done 3< "$s/start"
rm -f "$s/start"
[ -z "$b" ] || { echo "these were stopped for the backup $n and do not start again:$b" >&2; return 1; }
rm -f "$s/stopped"
}
# Sets $m to the folder of a volume. One with options, such as NFS, is an empty folder unless a container uses it: so one does.
mounted() {
m=$("$e" volume inspect -f '{{.Driver}}|{{if .Options}}{{if index .Options "device"}}device{{else}}options{{end}}{{end}}|{{.Mountpoint}}' "$1" 2>/dev/null) || return 1
case $m in 'local||'*) ;; *) held "$1" ;; esac
# Docker's snap mounts them where nobody else sees them.
case $m in
'local|device|'*) grep -qF " $(readlink -f "${m#*|*|}") " /proc/self/mountinfo || die "only Docker sees what is in the volume $1: save or restore it where its data are" ;;
esac
m=${m#*|*|}
}
held() {
image=runbook-hold:1 holder="runbook-hold-$(word "$n-$1")" volume=$1
"$e" image inspect "$image" >/dev/null 2>&1 || tar -cf - -T /dev/null | "$e" import - "$image" >/dev/null
"$e" rm -f "$holder" >/dev/null 2>&1 || :
# The host's own `sleep`, since nobody knows which images are here.
set -- -v "$1:/volume"
for folder in /bin /lib /lib64 /usr; do [ ! -d "$folder" ] || set -- "$@" -v "$folder:$folder:ro"; done
echo "$holder" >> "$s/held"
"$e" run -d --name "$holder" --network none "$@" "$image" /bin/sleep 100000 >/dev/null ||
die "the volume $volume can't be mounted: is the disk or the machine with its data there?"
}
unheld() {
[ -e "$s/held" ] || return 0
while read -r a <&3; do "$e" rm -f "$a" >/dev/null 2>&1 || :; done 3< "$s/held"
rm -f "$s/held"
}
# Bytes and files of each element in the snapshot $1. The file $2 has lines of a name and its path.
sizes() {
sed 's/&/\\u0026/g; s/</\\u003c/g; s/>/\\u003e/g' "$2" > "$2.json"
restic ls --json --no-lock "$1" | LIST="$2.json" awk -F "$tab" '
BEGIN { while ((getline line < ENVIRON["LIST"]) > 0) { split(line, f, FS); names[++n] = f[1]; paths[n] = f[2] } }
/"type":"file"/ && match($0, /"path":"[^"]*"/) {
p = substr($0, RSTART + 8, RLENGTH - 9); b = match($0, /"size":[0-9]+/) ? substr($0, RSTART + 7, RLENGTH - 7) : 0
for (i = 1; i <= n; i++) if (p == paths[i] || index(p, paths[i] "/") == 1) { bytes[i] += b; files[i]++ }
}
END { for (i = 1; i <= n; i++) printf "item\t%.0f\t%d\t%s\n", bytes[i], files[i], names[i] }'
rm -f "$2.json"
}
