# Manages one change that a new connection has to confirm. A helper shell runs this script. A copy in the change's
# folder runs while nobody is connected. It needs a POSIX sh with GNU tools or busybox.
#
# $1 is the change's id, and $2 the verb. The decision is the name of one file, which only one process can rename:
# `token` means armed, `confirmed` that the change stays, and `reverted` that the revert has begun.
LC_ALL=C
export LC_ALL
id=$1 verb=$2
root=/var/lib/runbook/confirm
units=/etc/systemd/system
d=$root/$id
revert=runbook-revert-$id boot=runbook-boot-$id
umask 077

fail() { echo "$*" >&2; exit 1; }
has() { command -v "$1" >/dev/null 2>&1; }
systemd() { [ -d /run/systemd/system ] && has systemd-run; }
uptime() { read -r up_ _ </proc/uptime && up_=${up_%%.*}; }
boot_id() { cat /proc/sys/kernel/random/boot_id 2>/dev/null; }
# Makes files survive a power cut. It only syncs all disks if sync lacks -f.
durable() { sync -f "$@" 2>/dev/null || sync; }
put() { printf '%s\n' "$2" >"$d/.$1" && mv -f "$d/.$1" "$d/$1"; }
value() { cat "$d/$1" 2>/dev/null || echo "${2:--}"; }

# Runs this script with the verb $1 outside the login session, so that it survives a lost connection.
detached() {
  if systemd; then
    systemd-run --quiet --collect --unit="runbook-$1-$id" /bin/sh "$d/program" "$id" "$1"
  else
    setsid sh "$d/program" "$id" "$1" </dev/null >/dev/null 2>&1 3>&- 4>&- 5>&- 6>&- 7>&- 8>&- 9>&- &
  fi
}

# True if process $1 runs this change with the verb $2. Pids are reused.
ours() { [ -n "$1" ] && tr '\0' ' ' <"/proc/$1/cmdline" 2>/dev/null | grep -qF -- "$id $2 "; }

# Kills the process group that runs the verb $1.
end() {
  p_=$(value "$1.pid" '')
  ours "$p_" "$1" || return 0
  kill -TERM -- "-$p_" 2>/dev/null
  for _ in 1 2 3 4 5; do kill -0 -- "-$p_" 2>/dev/null || return 0; sleep 1; done
  kill -KILL -- "-$p_" 2>/dev/null
}

# Runs the commit or the revert, with the PATH that the login had.
run() {
  PATH=$(value path "$PATH")
  sh "$d/$1" <"$d/$1.in" >"$d/$1.out" 2>"$d/$1.err"
}

# Stops the timers, and removes the files that may hold secrets. The results stay.
tidy() {
  rm -f "$units/multi-user.target.wants/$boot.service" "$units/$boot.service" 2>/dev/null
  if systemd; then
    systemctl stop "$revert.timer" 2>/dev/null
    # If something made systemd load the unit, as netplan does, systemd has to forget it too.
    [ "$(systemctl show -p LoadState --value "$boot.service" 2>/dev/null)" != loaded ] || systemctl daemon-reload 2>/dev/null
  fi
  [ "$verb" = watch ] || end watch
  rm -rf "$d/commit" "$d/revert" "$d/commit.in" "$d/revert.in" "$d/commit.d" "$d/revert.d"
}

take_back() {
  if systemd; then systemctl stop "runbook-commit-$id.service" 2>/dev/null; else end commit; fi
  tries=3
  until run revert; do
    status=$?
    tries=$((tries - 1))
    [ "$tries" -gt 0 ] || break
    sleep 3
  done
  [ "$tries" -eq 0 ] || status=0
  put revert.exit "$status"
  tidy
  durable "$d"
}

state() {
  if [ -e "$d/confirmed" ]; then is=confirmed
  elif [ -e "$d/reverted" ]; then is=reverted
  elif [ -e "$d/token" ]; then is=armed
  elif [ -e "$d/void" ]; then is=void
  else is=absent; fi
  left=0
  # Without systemd, a reboot kills the timer, so the window counts as over.
  if [ "$(value boot)" != "$(boot_id)" ]; then systemd || left=-3600
  elif uptime; then left=$(($(value until 0) - up_)); fi
  printf '%s %s %s %s' "$is" "$(value commit.exit)" "$(value revert.exit)" "$left"
  # Only finished files are reported, because their length is final.
  said=
  [ ! -e "$d/commit.exit" ] || said="commit.out commit.err"
  [ ! -e "$d/revert.exit" ] || said="$said revert.err"
  for f in commit.out commit.err revert.err; do
    case " $said " in *" $f "*) printf ' %s' "$(($(wc -c <"$d/$f")))" ;; *) printf ' 0' ;; esac
  done
  echo
  for f in $said; do cat "$d/$f"; done
}

case $verb in
arm)
  # The arguments are the session, the seconds, and then the name and content of each file.
  session=$3 seconds=$4
  shift 4
  has setsid || systemd || fail "it has neither systemd nor setsid: nothing could take the change back while nobody is connected"
  mkdir -p "$root" && chmod 700 "$root" || exit 1
  for other in "$root"/*/token; do
    [ ! -e "$other" ] || [ "$other" = "$d/token" ] || fail "another change waits for its confirmation: wait until it was taken" \
      "back, or do that now with \`sh ${other%/token}/program $(basename "${other%/token}") take-back\`"
  done
  # The results of old changes are kept for 90 days.
  find "$root" -mindepth 1 -maxdepth 1 -mtime +90 -exec rm -rf {} + 2>/dev/null
  # The current session may repeat a change that never started or was reverted.
  if { [ -e "$d/void" ] && [ "$(value void 0)" -le "$session" ]; } || [ -e "$d/revert.exit" ]; then
    mv "$d" "$root/.$id.$$" && rm -rf "$root/.$id.$$"
  fi
  mkdir "$d" 2>/dev/null || fail "$d is there: this change was begun before"
  mkdir "$d/commit.d" "$d/revert.d" || exit 1
  while [ $# -gt 1 ]; do
    printf '%s' "$2" >"$d/$1" || exit 1
    shift 2
  done
  put path "$PATH"
  put boot "$(boot_id)"
  uptime && put until "$((up_ + seconds))"
  put seconds "$seconds"
  if systemd; then
    # Transient timers don't survive a reboot. This unit then reverts the change.
    printf '%s\n' '[Unit]' "Description=Takes back a change that nobody confirmed before the reboot" 'After=network.target dbus.service' \
      CollectMode=inactive-or-failed \
      '[Service]' Type=oneshot "ExecStart=/bin/sh $d/program $id boot" '[Install]' WantedBy=multi-user.target >"$units/$boot.service" &&
      chmod 644 "$units/$boot.service" && mkdir -p "$units/multi-user.target.wants" &&
      ln -sf "$units/$boot.service" "$units/multi-user.target.wants/$boot.service" || fail "no unit can be made in $units"
    durable "$units/$boot.service"
  fi
  durable "$d"
  put token ''
  armed=
  if systemd; then
    systemctl reset-failed "$revert.service" "$revert.timer" 2>/dev/null
    systemd-run --quiet --collect --unit="$revert" --on-active="$seconds" --timer-property=AccuracySec=1s \
      /bin/sh "$d/program" "$id" revert && systemctl is-active --quiet "$revert.timer" && armed=1
  else
    detached watch
    for _ in 1 2 3 4 5 6 7 8 9 10; do
      [ ! -e "$d/watch.pid" ] || { armed=1; break; }
      sleep 1
    done
  fi
  if [ -z "$armed" ]; then
    mv "$d/token" "$d/void" && put void 0 && tidy
    fail "what takes the change back could not be started"
  fi
  durable "$d"
  detached commit || fail "the change itself could not be started"
  state
  ;;
commit)
  put commit.pid $$
  # Let the answer to `arm` arrive before the change cuts the connection.
  sleep 1
  [ -e "$d/token" ] || exit 0
  run commit
  put commit.exit $?
  ;;
watch)
  put watch.pid $$
  sleep "$(value seconds 0)"
  mv "$d/token" "$d/reverted" 2>/dev/null && take_back
  ;;
revert)
  mv "$d/token" "$d/reverted" 2>/dev/null && take_back
  ;;
boot)
  # This also finishes a revert that a power cut interrupted.
  mv "$d/token" "$d/reverted" 2>/dev/null
  if [ -e "$d/reverted" ] && [ ! -e "$d/revert.exit" ]; then take_back; else tidy; fi
  ;;
take-back)
  # The revert is detached, because it may cut the connection. It only starts if the change is still armed.
  if [ -e "$d/token" ]; then detached revert; sleep 1; fi
  state
  ;;
confirm)
  if mv "$d/token" "$d/confirmed" 2>/dev/null; then durable "$d"; fi
  [ ! -e "$d/confirmed" ] || tidy
  state
  ;;
void)
  # Makes sure that a change which hasn't started can't start later.
  if [ ! -e "$d/token" ] && [ ! -e "$d/confirmed" ] && [ ! -e "$d/reverted" ] && [ ! -e "$d/void" ]; then
    mkdir -p "$root" && chmod 700 "$root" || exit 1
    [ ! -e "$d" ] || { mv "$d" "$root/.$id.$$" && rm -rf "$root/.$id.$$"; }
    rm -f "$units/multi-user.target.wants/$boot.service" "$units/$boot.service" 2>/dev/null
    mkdir "$d" && put void "$3" || exit 1
  fi
  state
  ;;
state) state ;;
esac
