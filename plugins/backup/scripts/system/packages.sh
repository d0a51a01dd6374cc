# Installs the packages of a saved host. Its sources are tried in a folder of their own, before anything is changed.
# shellcheck disable=SC2154 # The libraries share their variables.

trial_apt=/var/cache/runbook-apt

run_apt() {
  program=$1
  shift
  DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1 "$program" -q -o "Dir::Etc=$trial_apt" -o DPkg::Lock::Timeout=600 "$@"
}

# write_sources FOLDER OLD NEW LEFT_OUT...: OLD and NEW are code names. With an empty NEW, the release is the same, and
# the saved sources of the distribution take the place of the new ones.
write_sources() (
  to=$1 old=$2 new=$3
  shift 3
  cd "$saved/etc/apt" || exit
  for file in sources.list sources.list.d/debian.sources sources.list.d/ubuntu.sources; do
    [ -n "$new" ] || exists "$file" || [ ! -e "$to/$file" ] || mv "$to/$file" "$to/$file.disabled"
  done
  for file in sources.list sources.list.d/* trusted.gpg trusted.gpg.d/* preferences preferences.d/* auth.conf auth.conf.d/*; do
    case " $* " in *" /etc/apt/$file "*) continue ;; esac
    case $new:$file in ?*:sources.list | ?*:*/debian[.-]* | ?*:*/ubuntu[.-]* | ?*:*/rasp*) continue ;; esac
    [ -f "$file" ] || continue
    cp -p --parents "$file" "$to"
    case $file in sources*) sed -i "s/\\b$old\\b/${new:-$old}/g; s/^deb cdrom:/# &/" "$to/$file" ;; esac
  done
)

# Finishes an installation that was cut off.
repair_packages() {
  DEBIAN_FRONTEND=noninteractive dpkg --configure -a --force-confold >&2 || :
  dpkg-query -Wf '${db:Status-Abbrev} ${binary:Package}\n' | awk '$1 ~ /^i(H|.R)/ { print $2 }' > "$scratch"
  # shellcheck disable=SC2046 # Each word is a package.
  run_apt apt-get install -fy --no-install-recommends --reinstall $(cat "$scratch") >&2
}

# Takes the arguments of `write_sources` behind FOLDER.
try_sources() {
  rm -rf "$trial_apt"
  cp -a /etc/apt "$trial_apt"
  write_sources "$trial_apt" "$@"
  grep -rhoE '/(etc|usr/share)/[^] ,]*' "$trial_apt"/sources.list* | sort -u | while IFS= read -r key; do
    ! exists "$key" && [ -f "$saved$key" ] || continue
    install -Dm 644 "$saved$key" "$trial_apt/keys$key"
    find "$trial_apt"/sources.list* -type f -exec sed -i "s|$key|$trial_apt/keys&|" {} +
  done
  run_apt apt-get update 2>&1 | sed -nE 's|//[^/ ]*@|//|g; s/^(E: |W: Failed )/complaint\t&/p'
}

# Prints the versions that the sources have of some packages, and the versions of PostgreSQL.
list_offers() {
  run_apt apt-cache madison "$@" | awk '$NF == "Packages" { print "offer\t" $1 "\t" $3 }'
  run_apt apt-cache pkgnames postgresql- | sed 's/^/postgres\t/'
  tell end
}

# Prints the packages that these recommend, and that have taken over some of their files.
list_parts() {
  run_apt apt-cache show --no-all-versions apt "$@" > "$scratch" 2> /dev/null || :
  # shellcheck disable=SC2046 # Each word is a package.
  run_apt apt-cache show --no-all-versions $(sed -n 's/^Recommends: //p' "$scratch" | tr , '\n' | awk '{ print $1 }') |
    awk -v wanted=" $* " '$1 == "Package:" { name = $2 }
      $1 == "Replaces:" { for (i = 2; i < NF; i++) if (index(wanted, " " $i " ") && $(i + 1) ~ /</) print "part\t" name }'
}

# Downloads packages, and prints those that their installation would remove.
try_packages() {
  for mode in --download-only --simulate; do
    run_apt apt-get install "$mode" -y --no-install-recommends --allow-downgrades "$@" > "$scratch" ||
      fail "$(grep -E '^ .*: ' "$scratch" | tail -n 3)"
  done
  awk '$1 == "Remv" { print $2 }' "$scratch"
}

install_packages() {
  # The clusters are made later, as the saved host had them.
  mkdir -p /etc/postgresql-common/createcluster.d
  echo 'create_main_cluster = false' > /etc/postgresql-common/createcluster.d/runbook.conf
  printf '#!/bin/sh\nexit 101\n' > "$scratch"
  cmp -s "$scratch" /usr/sbin/policy-rc.d || install -b -S .runbook "$scratch" /usr/sbin/policy-rc.d
  { run_apt apt-get install -y --no-install-recommends --allow-downgrades -o Dpkg::Options::=--force-confold "$@" 2>&1 &&
    : > "$scratch.ok"; } | tee "$work/apt.log" | grep --line-buffered -E '^(Fetched|Setting up)' >&3 || :
  [ -e "$scratch.ok" ] || fail "$(grep -E -A 1 '^(E|dpkg):' "$work/apt.log" | head -n 3)
All of apt's output is in $work/apt.log"
  rm /usr/sbin/policy-rc.d /etc/postgresql-common/createcluster.d/runbook.conf
  [ ! -e /usr/sbin/policy-rc.d.runbook ] || mv /usr/sbin/policy-rc.d.runbook /usr/sbin/policy-rc.d
  rmdir /etc/postgresql-common/createcluster.d /etc/postgresql-common 2> /dev/null || :
}

# mark_packages manual|auto|hold PACKAGE...
mark_packages() { [ $# = 1 ] || apt-mark "$@" > /dev/null; }
