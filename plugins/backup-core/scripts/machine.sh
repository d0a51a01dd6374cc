# Lists what a machine has and runs. Each line is a kind of fact and its values, with tabs between them.

tell() { (IFS='	'; printf '%s\n' "$*"); }

look_machine() {
  tell node "$(uname -n)"
  look_disks
  look_services
  if docker ps --quiet > "${scratch:?}" 2> /dev/null; then
    xargs -r docker inspect -f 'container{{"\t"}}{{.Name}}{{"\t"}}{{.HostConfig.RestartPolicy.Name}}' < "$scratch" || :
  fi
  if command -v pvesh > /dev/null; then
    tell guests "$(timeout 60 pvesh get /cluster/resources --type vm --output-format json)"
    tell backup_jobs "$(timeout 60 pvesh get /cluster/backup --output-format json)"
  fi
  tell end
}

# Only disks are asked for their size, since a share may hang.
look_disks() {
  awk '{ for (i = 7; $i != "-"; i++); gsub(/\\/, "&0"); print $5, $(i + 1), $3, $4, $(i + 2) }' /proc/self/mountinfo |
    while read -r point type device root source; do
      case $point in /proc/* | /sys/* | /dev/* | */overlay2/* | */kubelet/* | *\\001*) continue ;; esac
      case $point in *\\*) point=$(printf %b "$point") ;; esac
      blocks='' uuid=''
      case $type:$point in
        *:/ | ext[234]:* | [xzj]fs:* | btrfs:* | f2fs:* | bcachefs:* | *fat:* | ntfs*:* | fuseblk:*)
          [ ! -f "$point" ] || continue
          blocks=$(stat -f -c '%S %b %f %a' "$point") uuid=$(findmnt -fno UUID -M "$point" 2> /dev/null) || :
          ;;
      esac
      tell mount "$point" "$type" "$device" "$root" "${uuid:-$source}" "$blocks"
    done
  [ ! -e /etc/fstab ] || awk '!/^[ \t]*#/ && $2 ~ /^\// { print "fstab\t" $2 "\t" $1 "\t" $3 "\t" ($4 ~ /bind/) }' /etc/fstab
  sed -n 's/^Where=/fstab\t/p' /etc/systemd/system/*.mount 2> /dev/null || :
}

look_services() {
  if [ -d /run/systemd/system ]; then
    systemctl show '*.service' '*.socket' '*.timer' '*.path' --state=active -p Id,SubState,UnitFileState \
      -p FragmentPath,MainPID,TriggeredBy,WantedBy,RequiredBy,BusName > "$scratch"
    awk -v RS= '{ gsub(/\n/, "\t"); print "unit\t" $0 }' "$scratch"
    systemctl list-sockets --no-legend --show-types --full |
      awk '$1 ~ /:[0-9]+$/ { print "port\t" ($2 == "Stream" ? "tcp" : "udp") "\t" $1 "\t-\t" $3 }'
  fi
  ss -Hlntup > "$scratch" || { tell no_ports; return 0; }
  sed -nE 's/^([a-z]+)( +[^ ]+){3} +([^ ]+) .*users:\(\("([^"]*)",pid=([0-9]+).*/\1 \3 \5 \4/p' "$scratch" |
    while read -r protocol address pid program; do
      group=$(grep -E '^0::/.|name=systemd|docker' "/proc/$pid/cgroup" | tail -n 1)
      tell port "$protocol" "$address" "$program" "$group"
    done
}
