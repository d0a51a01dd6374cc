# Keeps, replaces and restores the files of a datastore. Certificates and settings stay as they are.
#   VERB FOLDER COPY [INFO]
set -eu
verb=$1
folder=$2
copy=$3
umask 077

# Runs `find` on the files that belong to the datastore. `recovered` names the copy of those that a recovery replaced.
each_file() {
  find "$folder/" -maxdepth 1 -type f \( -name 'snapshot-*' -o -name '[0-9]*-[0-9]*' -o -name 'open-*' \
    -o -name 'corrupt-*' -o -name 'tmp-*' -o -name 'metadata[12]' -o -name info.yaml -o -name cluster.yaml \
    -o -name localnode.yaml -o -name init.yaml -o -name update.yaml -o -name join -o -name recovered \) "$@"
}

# Fails if a process has a file of the folder open. In a container, the same path may be another file.
require_unused() {
  find /proc/[0-9]*/fd -lname "$(readlink -f "$folder")/*" 2> /dev/null | while read -r link; do
    if [ -n "$(find -L "$link" -samefile "$(readlink "$link")" 2> /dev/null)" ]; then
      echo "$folder is still in use, through $link: end that process" >&2
      exit 1
    fi
  done
}

# Packs the folder into an archive that only root can read, and compares the two.
pack() {
  part=$(mktemp "$1.XXXXXX")
  trap 'rm -f "$part"' EXIT
  tar -C "$folder" --exclude='kine.sock*' -czf "$part" .
  tar -C "$folder" -dzf "$part" >&2
  sync "$part"
  mv -fT "$part" "$1"
}

# Fails if the folder has data that the copy lacks, as after MicroK8s was started by hand.
require_copied() {
  new_names=$(each_file -printf './%f\n' | grep -vxF "$(tar -tzf "$copy")" || true)
  [ -z "$new_names" ] && tar -C "$folder" --exclude='./.new*' --exclude='cluster.[ck]??' -dzf "$copy" >&2 && return
  echo "$folder has changed since it was judged and copied. Undo this run, and start a new one" >&2
  exit 1
}

# Unpacks the archive on standard input beside the old files, and then exchanges them.
replace() {
  new=$folder/.new
  rm -rf "$new"
  mkdir "$new"
  tar -C "$new" -xzf -
  printf '%s' "$1" > "$new/info.yaml"
  chown --reference="$folder" "$new"/*
  chmod 660 "$new"/*
  # Once the exchange has begun, the old files are only in the copy.
  grep -qsxF "$copy" "$new-begun" || require_copied
  echo "$copy" > "$new-begun"
  each_file -delete
  sync -f "$new"
  mv "$new"/* "$folder/"
  rmdir "$new"
  sync -f "$folder"
  echo "$copy" > "$folder/recovered"
  rm "$new-begun"
}

# Puts the files of the copy back, and keeps those that are there now.
restore() {
  gzip -t "$copy"
  undone=${copy%.tgz}.undone.tgz
  [ -e "$undone" ] || pack "$undone"
  echo "note: the datastore from before the undo is in $undone"
  rm -rf "$folder/.new" "$folder/.new-begun"
  each_file -delete
  tar -C "$folder" --exclude=cluster.crt --exclude=cluster.key -xzpf "$copy"
}

case $verb in
  keep) mkdir -p "$folder"; require_unused; pack "$copy" ;;
  replace) require_unused; gzip -t "$copy"; replace "$4" ;;
  restore) require_unused; restore ;;
  *) exit 64 ;;
esac
