# Puts the accounts, files and settings of a saved host onto a fresh one. Each function can run again after a crash.
#
# The folder `$work` has `phases`, with a line for each finished one; `saved`, with the old /etc and the dumps; and
# `settings`, with those of its files that are to be put in place. On each disk, data wait in .runbook-stage, and what
# they replace goes to .runbook-replaced.
# shellcheck disable=SC2016,SC2154 # awk expands its programs, and the libraries share their variables.

look_at_system() {
  look_at_backup "$1"
  work=$own/restore-system saved=$own/restore-system/saved
  umask 022
}

look_phases() { [ ! -e "$work/phases" ] || sed 's/^/phase\t/' "$work/phases"; }

look_phase() { grep -qsxF "$1" "$work/phases"; }

note_phase() { sync -f /etc "$work"; echo "$1" >> "$work/phases"; sync "$work/phases"; }

look_restored_night() { cat "$saved$own/data/ledger.json"; }

# fetch_settings ROOT SNAPSHOT OPTION...: ROOT is empty, or that of a sandbox.
fetch_settings() {
  root=$1 snapshot=$2
  shift 2
  make_private_folder "$root$own"
  fetch_files "$snapshot" "$root$saved" -- "$@"
}

forget_restore() { rm -rf "$work" "$@"; }

# fetch_data ROOT SNAPSHOT [STAGE DISK]... -- OPTION...
fetch_data() {
  root=$1 snapshot=$2
  shift 2
  make_private_folder "$root/.runbook-stage"
  fetch_files "$snapshot" "$root/.runbook-stage" "$@"
}

# add_group NAME NUMBER
add_group() { getent group "$1" > /dev/null || groupadd -o -g "$2" -- "$1"; }

# add_user NAME NUMBER GROUP: the password stays on the host.
add_user() {
  IFS=: read -r _ _ _ _ comment home shell <<END
$(saved_lines passwd "$1")
END
  getent passwd "$1" > /dev/null || useradd -o -M -N -K SUB_UID_COUNT=0 -K SUB_GID_COUNT=0 -u "$2" -g "$3" \
    -c "$comment" -d "$home" -s "$shell" -p "$new_account" -- "$1"
  # A package only makes the home of a user that it adds itself.
  case $home in /var/lib/* | /var/cache/* | /var/spool/*) exists "$home" || install -d -o "$2" -g "$3" "$home" ;; esac
  for file in subuid subgid; do grep -qs "^$1:" "/etc/$file" || saved_lines "$file" "$1" >> "/etc/$file" || :; done
}

new_account='!runbook'

saved_lines() { NAME=$2 awk -F : '$1 == ENVIRON["NAME"]' "$saved/etc/$1"; }

# Gives the added users their passwords, and all users their groups.
finish_accounts() {
  cp -p /etc/shadow /etc/shadow.runbook
  awk -F : -v new="$new_account" 'NR == FNR { old[$1] = $0; next } { print $2 == new && $1 in old ? old[$1] : $0 }' \
    "$saved/etc/shadow" /etc/shadow > /etc/shadow.runbook
  sync /etc/shadow.runbook
  mv /etc/shadow.runbook /etc/shadow
  awk -F : '{ for (i = split($4, members, ","); i > 0; i--) print members[i], $1 }' "$saved/etc/group" |
    while read -r user group; do ! getent passwd "$user" > /dev/null || gpasswd -a "$user" "$group" > /dev/null; done
}

# renumber_owners 'user:OLD:NEW group:OLD:NEW ...' FOLDER PATTERN...: lists the files first, so that a repetition
# doesn't take new numbers for old ones.
renumber_owners() {
  lists=$work/owners-$(unique_name "$2") changes=$1
  shift
  [ -n "$changes" ] && [ -d "$1" ] && [ ! -e "$lists/done" ] || return 0
  [ -e "$lists/listed" ] || { mkdir -p "$lists"; list_owners "$@"; note_reached "$lists" "$lists/listed"; }
  for change in $changes; do
    case $change in user:*) owner=${change##*:} ;; *) owner=:${change##*:} ;; esac
    xargs -0r chown -h "$owner" < "$lists/$change"
  done
  # A change of the owner drops the setuid bit and the capabilities.
  xargs -0rn 2 chmod < "$lists/modes"
  sed -E 's/(.*) (.*)/\2\n\1/' "$lists/capabilities" | xargs -rn 2 -d '\n' setcap
  [ ! -s "$lists/acls" ] || setfacl --restore="$lists/acls"
  note_reached "$1" "$lists/done"
}

list_owners() {
  folder=$1
  shift
  for pattern; do shift; set -- "$@" -path "$pattern" -prune -o; done
  set -- "$@" \( -type f -perm /6000 -fprintf "$lists/modes" '%m\0%p\0' , ! -type l -fprint0 "$lists/all"
  for change in $changes; do
    number=${change#*:}
    case $change in user:*) test=-uid ;; *) test=-gid ;; esac
    set -- "$@" , "$test" "${number%:*}" -fprint0 "$lists/$change"
  done
  find "$folder" -xdev "$@" \)
  # The packages are installed by now, so these programs are here if the saved host had them.
  { ! command -v getcap >&2 || xargs -0r getcap < "$lists/all"; } > "$lists/capabilities"
  { ! command -v getfacl >&2 || xargs -0r getfacl -snpE < "$lists/all"; } > "$lists/saved-acls"
  awk -F : -v OFS=: -v changes="$changes" '
    BEGIN { for (i = split(changes, all, " "); i > 0; i--) { split(all[i], it, ":"); new[it[1], it[2]] = it[3] } }
    /^# (owner|group)/ { next }
    /^[a-z]/ && ($(NF - 2), $(NF - 1)) in new { $(NF - 1) = new[$(NF - 2), $(NF - 1)] }
    { print }' "$lists/saved-acls" > "$lists/acls"
}

# overlay_tree FROM TO ASIDE: moves the entries of a folder into another, each in one step. What they replace is kept.
overlay_tree() (
  for entry in "$1"/* "$1"/.[!.]* "$1"/..?*; do
    exists "$entry" || continue
    target=${2%/}/${entry##*/}
    if [ -d "$entry" ] && [ ! -L "$entry" ] && [ -d "$target" ]; then
      overlay_tree "$entry" "$target" "$3"
      # Such an entry only stands for a disk, which has a stage of its own.
      is_disk "$target" || cp -aT "$entry" "$target/"
      rmdir "$entry"
    elif cmp -s "$entry" "$target" || [ "$(readlink "$entry")" = "$(readlink "$target" || echo -)" ]; then
      mv -fT "$entry" "$target"
    else
      move_aside "$target" "$3"
      mv -fT "$entry" "$target"
    fi
  done
)

# set_aside DISK STAGED PLACE KEPT...: clears the place of a folder that must not mix with what a package has put there.
set_aside() {
  aside=${1%/}/.runbook-replaced staged=$2 place=$3
  shift 3
  ! exists "$staged" || move_aside "$place" "$aside" "$@"
}

# keep_login STAGED HOME: the keys of the new machine go on working beside the old ones.
keep_login() {
  [ -d "$1" ] && [ -d "$2/.ssh" ] || return 0
  chmod go-w "$1"
  [ -d "$1/.ssh" ] && [ ! -L "$1/.ssh" ] || { rm -f "$1/.ssh"; return 0; }
  rm -f "$1"/.ssh/runbook-*
  for file in .ssh/authorized_keys .ssh/known_hosts .ssh/config; do
    [ -f "$2/$file" ] && exists "$1/$file" || continue
    cp -p "$2/$file" "$scratch"
    [ -L "$1/$file" ] || { echo; sed '/^# BEGIN runbook /,/^# END runbook /d' "$1/$file"; } >> "$scratch"
    mv -fT "$scratch" "$1/$file"
  done
}

# return_login HOME: does the same where a link has taken the place of a home.
return_login() {
  keys=$1/.ssh/authorized_keys
  [ -f "/.runbook-replaced$keys" ] || return 0
  [ -d "$1/.ssh" ] || { mkdir -p "$1"; cp -a "/.runbook-replaced$1/.ssh" "$1"; }
  ! grep -qvxFf "$keys" "/.runbook-replaced$keys" || { echo; cat "/.runbook-replaced$keys"; } >> "$keys"
}

# keep_program STAGED PLACE: this restore relies on the one that is here.
keep_program() { [ ! -e "$2" ] || rm -f "$1"; }

# put_data DISK
put_data() {
  stage=${1%/}/.runbook-stage
  [ -d "$stage" ] || return 0
  overlay_tree "$stage" "$1" "${1%/}/.runbook-replaced"
  [ "$1" = / ] || cp -aT "$stage" "$1/"
  rmdir "$stage"
  sync -f "$1"
  aside=${1%/}/.runbook-replaced
  example=$(find "$aside" \( -path '/.runbook-replaced/[uv][sa]r' -o -path "$aside/*/.*" \) -prune -o -type f -print -quit) || :
  [ -z "$example" ] || echo "warning: files that were here have made way for the saved ones, such as $example"
}

# choose_settings 'PATTERN...' LEFT_OUT...: copies those of the saved settings that match a pattern, and that were
# changed or added.
choose_settings() (
  rm -rf "$work/settings"
  mkdir "$work/settings"
  cd "$saved" || exit
  set -f
  patterns=$1
  shift
  for pattern in $patterns; do
    set +f
    for path in .$pattern; do ! exists "$path" || cp -a --parents "$path" "$work/settings"; done
  done
  cd "$work/settings" || exit
  sed 's|^|.|' "$saved$own/data/unchanged" | xargs -rd '\n' rm -f
  for pattern; do shift; set -- "$@" -o -path ".$pattern"; done
  find . \( -false "$@" \) -prune -exec rm -rf {} +
)

put_settings() {
  # Units that mount disks name their ids.
  find "$work/settings" -name '*.mount' -type f -exec grep -qE '^What=(/dev|[A-Z]+=)' {} \; -delete
  overlay_tree "$work/settings" / /.runbook-replaced
  sync -f /etc
}

# After `choose_settings`, names them: ADDRESSES
show_settings() {
  echo "warning: the saved host had the addresses ${1:-that its network settings name}. Settings of its boot, disks, network or release aren't" \
    "copied. See $saved/etc: $(find "$work/settings/etc" \( -type f ! -empty -o -lname /dev/null \) ! -name 'runbook-*' -printf '%P\n' | sort | head -n 40 | xargs -d '\n')"
}

# Removes the defaults that the saved host didn't have, except for those that match a pattern: PATTERN...
remove_defaults() {
  find /etc -type l \( -path '*-enabled/*' -o -path '/etc/systemd/system/*.wants/*' \) -cnewer "$work/began" |
    cat - "$saved$own/data/removed" | while IFS= read -r path; do
    # shellcheck disable=SC2254 # They are patterns.
    for pattern; do case $path in $pattern | $pattern/*) continue 2 ;; esac; done
    ! exists "$saved$path" && exists "$path" || continue
    move_aside "$path" /.runbook-replaced
    case $path in *.wants/*) systemctl stop "${path##*/}" || : ;; esac
  done
}

# Adds what this machine lacks to /usr and /etc/hosts, and brings the settings in force: EDITED_FILE...
apply_settings() {
  while read -r path other; do
    case $path in /usr/*) dpkg-divert --quiet --local --rename --divert "$other" --add "$path" ;; esac
  done < "$saved$own/data/diversions"
  for file; do [ ! -e "$file" ] || cp -a --remove-destination "$saved$file" "$file"; done
  [ ! -d "$saved/usr" ] || tar -C "$saved" --numeric-owner --xattrs -cf - usr | tar -C / --xattrs --xattrs-include='*' --skip-old-files -xf -
  awk 'NR == FNR { for (i = 2; i <= NF; i++) known[$i]; next }
    /^[0-9a-f:]/ { for (i = 2; i <= NF; i++) if (!($i in known)) { print; next } }' /etc/hosts "$saved/etc/hosts" > "$scratch" || :
  cat "$scratch" >> /etc/hosts
  update_users
  for job in /var/spool/cron/atjobs/*; do
    [ ! -f "$job" ] || sed -i "2s/^# atrun uid=[0-9]*/# atrun uid=$(stat -c %u "$job")/" "$job"
  done
  while read -r type mode user group path; do
    if [ "$type" = d ]; then type=-d; else type=/dev/null; fi
    exists "$path" || install -m "$mode" -o "$user" -g "$group" "$type" "$path"
  done < "$saved$own/data/folders"
  while read -r link name _ path; do
    update-alternatives --set "$name" "$path" || { update-alternatives --install "$link" "$name" "$path" 1 &&
      update-alternatives --set "$name" "$path"; } || echo "warning: $link led to $path"
  done < "$saved$own/data/alternatives"
  systemctl daemon-reload
  for command in ldconfig locale-gen update-ca-certificates \
    'systemd-tmpfiles --create --exclude-prefix=/srv --exclude-prefix=/home' /lib/systemd/systemd-sysctl; do
    ! command -v "${command%% *}" > /dev/null || $command > /dev/null 2>&1 || echo "warning: \`$command\` has failed"
  done
}

# Gives the users that were here their saved names, shells and homes, as far as that can't end a login.
update_users() {
  grep -vxFf /etc/passwd "$saved/etc/passwd" | while IFS=: read -r user _ _ _ comment home shell; do
    usermod -c "$comment" "$user"
    case $shell in *sh) [ ! -x "$shell" ] || usermod -s "$shell" "$user" ;; esac
    now=$(getent passwd "$user" | cut -d : -f 6)
    [ "$now" = "$home" ] || { [ ! -d "$now/.ssh" ] && usermod -d "$home" "$user"; } || echo "warning: the home of $user was $home"
  done
}

# Gives the files of packages the permissions that they had: FOLDER...
apply_modes() {
  list_modes "$@" | awk '{ path = substr($0, index($0, "/")) } NR == FNR { now[path] = $0; next } path in now && now[path] != $0' \
    - "$saved$own/data/modes" | while read -r mode owner path; do chown "$owner" "$path"; chmod "$mode" "$path"; done
  while read -r user group mode path; do
    [ ! -e "$path" ] || dpkg-statoverride --list "$path" > /dev/null || dpkg-statoverride --update --add "$user" "$group" "$mode" "$path"
  done < "$saved$own/data/overrides"
  while read -r path rights; do
    setcap "$rights" "$path" || echo "warning: $path had the capabilities $rights"
  done < "$saved$own/data/capabilities"
}

# add_mount FIELD PLACE: copies the line of the saved /etc/fstab, so that it can't stop a boot, and mounts it.
add_mount() {
  findmnt --fstab -M "$2" > /dev/null ||
    FIELD=$1 awk '!/^[ \t]*#/ && $2 == ENVIRON["FIELD"] {
      # With nofail alone, services would not wait for it.
      before = $4 ~ /_netdev/ || $3 ~ /nfs|cifs|smb|sshfs|ceph|gluster|davfs/ ? "remote-fs" : "local-fs"
      if ($4 !~ /nofail/) $4 = ($4 == "" ? "" : $4 ",") "nofail,x-systemd.before=" before ".target"
      print
    }' "$saved/etc/fstab" >> /etc/fstab
  mkdir -p "$2"
  mountpoint -q "$2" || timeout 120 mount "$2" || fail "$2 can't be mounted. Mend that, or add it to \`without\`"
}

# A sandbox reaches no share.
try_mount() { (add_mount "$@") || :; }

# Tells the next night that these items have been restored: LABEL NAME...
note_items() {
  label=$1
  shift
  mkdir -p "$own/done"
  for item; do echo "$label" > "$own/done/$(unique_name "$item")"; done
}

# Until now, a night would have recorded the held units as switched off.
end_restore() { rm -rf "$own/half/system" "$trial_apt"; }
