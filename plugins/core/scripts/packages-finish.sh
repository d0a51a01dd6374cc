# Finishes a change of packages that was cut off: apt|dnf|apk|pacman AGE FILE
# If the host has rebooted since the step began, AGE says how many seconds ago that beginning was. All managers call a
# package installed before its files, or those that its script has written, are on disk.
# shellcheck disable=SC2086 # Lists have a word for each package.
age=$1 package_file=$2 extracted=
since=$(($(date +%s) - ${age:-0} - 2))

# Reads lines of a time and a name, and prints the names that are new.
only_new() { awk -v since="$since" '$1 >= since { print substr($0, length($1) + 2) }'; }

find_new() { find "$@" -exec stat -c '%Z %n' {} + | only_new; }

# Settings are only made where they are missing, so empty ones are moved out of the way, unless the test $1 passes them.
hide_empty_settings() {
  find_new /etc -xdev -type f -size 0 ! -name '.*' ! -name '*[.-]new' ! -name '*.runbook-empty' |
    while IFS= read -r file; do "$1" "$file" || mv "$file" "$file.runbook-empty"; done
}

is_as_dpkg_made_it() { [ "$(stat -c %Y "$1")" -lt "$since" ] && dpkg-query --search "$1" > /dev/null 2>&1; }

put_back() {
  find /etc -xdev -name '*.runbook-empty' -size 0 | while IFS= read -r aside; do
    file=${aside%.*}
    if [ -e "$file" ]; then rm "$aside"; else mv "$aside" "$file" && echo "still empty: $file"; fi
  done
}

refuse_damage() { [ -z "$1" ] || { printf '%s\nthese are damaged: install them again\n' "$1" >&2; exit 1; }; }

apt() {
  apt-get --option DPkg::Lock::Timeout=300 --yes --no-remove \
    --option Dpkg::Options::=--force-confdef --option Dpkg::Options::=--force-confold "$@"
}

field() { dpkg-query --show --showformat "\${$1}" "$package"; }

# True if a file may lack blocks that never reached the disk.
looks_hollow() { [ $(($(wc -c < "$1") % 4096)) = 0 ] || [ "$(tr -cd '\0' < "$1" | wc -c)" != 0 ]; }

# Unpacks $package into a folder: FOLDER DAMAGED_FILE
extract() (
  mkdir "$1"
  cd "$1" || exit
  if [ -n "$package_file" ] && [ "$(dpkg-deb --field "$package_file" Package)" = "${package%:*}" ]; then
    ln -s "$package_file" own.deb
  elif ! apt --option APT::Sandbox::User=root download "$package=$(field Version)"; then
    echo "$2 may be damaged: remove it, and install $package again with \`dpkg --force-confmiss -i\`" >&2
    exit 1
  fi
  dpkg-deb --extract ./*.deb files
)

# dpkg doesn't flush a package's configuration files, and takes their damage for the user's edit.
mend_conffiles() {
  conffiles=$(field Conffiles)
  echo "$conffiles" | sed -nE 's/^ (.*) ([0-9a-f]{32}|newconffile)$/\1\n\1.dpkg-new/p' | while IFS= read -r file; do
    { [ -f "$file" ] && [ "$(stat -c %Z "$file")" -ge "$since" ] && looks_hollow "$file"; } || continue
    [ -d "$extracted/$package" ] || extract "$extracted/$package" "$file" < /dev/null
    whole=$extracted/$package/files${file%.dpkg-new}
    # An edit has another time than the package's own file.
    [ "$(stat -c %Y "$file")" != "$(stat -c %Y "$whole")" ] || cp --preserve=timestamps "$whole" "$file"
  done
}

finish_apt() {
  export DEBIAN_FRONTEND=noninteractive NEEDRESTART_MODE=l
  [ -d /var/lib/dpkg/info ] || return 0
  # A change that is still under way is only waited for.
  apt check > /dev/null 2>&1 || :
  [ -e /var/lib/dpkg/updates/0000 ] || [ -n "$age" ] || return 0
  # apt writes the first file at the start of each change. Logs may be kept in memory.
  [ -n "$age" ] || since=$(stat -c %Y /var/log/apt/eipp.log.xz 2> /dev/null) ||
    since=$(($(stat -c %Y /var/lib/dpkg/updates/0000) - 3600))

  changed=$(find /var/lib/dpkg/info -name '*.list' -newermt "@$since" -printf '%f\n')
  finished='' extracted=$(mktemp -d -p /var/tmp)
  for list in $changed; do
    package=${list%.list}
    # The code is 1 for a package that dpkg doesn't know yet.
    status=$(field db:Status-Status) || [ $? = 1 ]
    case $status in
      installed | triggers-*) mend_conffiles; finished="$finished $package" ;;
      unpacked | half-configured) mend_conffiles ;;
    esac
  done
  [ -z "$changed" ] || hide_empty_settings is_as_dpkg_made_it

  # This fails for a package whose dependencies aren't unpacked yet, which apt sees to.
  dpkg --force-confdef --force-confold --configure --pending || :
  torn=$(dpkg-query --show --showformat '${db:Status-Abbrev} ${binary:Package}\n' | sed -n 's/^i.R //p')
  apt --fix-broken --reinstall install $torn

  # This is the call of a reinstallation, without its download. dpkg-reconfigure would change the answers to debconf.
  for package in $finished; do
    script=$(dpkg-query --control-path "$package" postinst)
    [ -z "$script" ] || DPKG_MAINTSCRIPT_NAME=postinst DPKG_MAINTSCRIPT_PACKAGE=${package%:*} \
      DPKG_MAINTSCRIPT_ARCH=$(field Architecture) DPKG_ADMINDIR=/var/lib/dpkg DPKG_ROOT='' \
      "$script" configure "$(field Version)"
  done
  dpkg --configure --pending
}

finish_dnf() {
  installed=$(rpm --query --all --queryformat '%{INSTALLTIME} %{NVRA}\n')
  changed=$(echo "$installed" | only_new | sed '/^gpg-pubkey-/d')
  hide_empty_settings false
  dnf clean all
  [ -n "$changed" ] || return 0
  # An upgrade removes the old versions last. Kernels don't count as duplicates.
  names=$(rpm --query --queryformat '%{NAME}\n' $changed)
  twins=$(dnf --quiet repoquery --duplicates --queryformat '%{name}-%{version}-%{release}.%{arch} ' $names)
  for package in $twins; do echo "$changed" | grep -qxF "$package" || rpm --erase --nodeps "$package"; done

  own=$([ -z "$package_file" ] || rpm --query --package --queryformat '%{NVRA}' "$package_file")
  set --
  for package in $changed; do
    if [ "$package" = "$own" ]; then set -- "$@" "$package_file"; else set -- "$@" "$package"; fi
  done
  dnf --assumeyes reinstall "$@"
  # dnf passes over a version that no repository has.
  differences=$(rpm --verify --nodeps --noscripts --noconfig --noghost $changed) || [ -n "$differences" ]
  refuse_damage "$(echo "$differences" | sed -nE '/^(..5|missing)/p')"
}

finish_apk() {
  # In the database, P: names a package, F: one of its folders, and R: a file in that.
  database=/lib/apk/db/installed
  [ -s $database ] || { echo "$database is lost: run \`apk fix\`" >&2; return 1; }
  changed=$(awk '/^F:/ { folder = substr($0, 3) } /^R:/ { print "/" folder "/" substr($0, 3) }' $database |
    tr '\n' '\0' | xargs -0 stat -c '%Z %n' 2> /dev/null | only_new | awk '
      pass == 1 { is_new[$0]; next }
      /^P:/ { package = substr($0, 3) }
      /^F:/ { folder = substr($0, 3) }
      /^R:/ && ("/" folder "/" substr($0, 3)) in is_new { print package }' pass=1 - pass=2 $database | sort -u)
  hide_empty_settings false
  [ -n "$changed" ] || return 0
  apk fix --reinstall $changed
  # apk passes over a version that no repository has.
  differing=$(apk audit --system --packages --quiet) || [ -n "$differing" ]
  refuse_damage "$(echo "$differing" | grep -xF "$changed")"
}

finish_pacman() {
  find /proc/[0-9]*/fd -type l -exec stat -c %N {} + 2> /dev/null | grep -q pacman/db.lck || rm -f /var/lib/pacman/db.lck
  find_new /var/cache/pacman/pkg -type f | while IFS= read -r file; do rm "$file"; done
  # pacman makes a package's folder before its files, and fills that afterwards.
  changed=
  for folder in $(find_new /var/lib/pacman/local -mindepth 1 -maxdepth 1 -type d); do
    touch "$folder/desc" "$folder/files"
    package=${folder##*/}
    changed="$changed ${package%-*-*}"
  done
  hide_empty_settings false
  [ -z "$changed" ] || pacman --noconfirm --sync --overwrite '*' $changed
}

# The lists of new files would be empty without a word.
[ -n "$(since=0 find_new / -prune)" ] || { echo 'find, stat and awk are needed for this' >&2; exit 1; }
trap 'put_back; [ -z "$extracted" ] || rm -r "$extracted"' EXIT
"finish_$0"
