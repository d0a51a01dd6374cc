# Fails if the calendar $2 never comes due, or if a service $1 exists that belongs to no timer.
name=$1 calendar=$2
refuse() { echo "$1" >&2; exit 1; }
if command -v systemd-analyze > /dev/null; then
  said=$(systemd-analyze calendar -- "$calendar" 2>&1) || refuse "systemd can't read its calendar: $said"
  # A date that has passed is fine for a timer that has had its turn.
  case $said in
    *'elapse: never'*) grep -qsxF "OnCalendar=$calendar" "/etc/systemd/system/$name.timer" || refuse "$calendar never comes" ;;
  esac
fi
for folder in /etc/systemd/system /usr/lib/systemd/system /lib/systemd/system; do
  service=$folder/$name.service
  [ -s "$service" ] || continue
  [ -e "$folder/$name.timer" ] || grep -qxF "Type=oneshot" "$service" && [ "$(grep -c '^Exec' "$service")" -le 1 ] ||
    refuse "$service is another service, which it would replace: choose another name"
  break
done
