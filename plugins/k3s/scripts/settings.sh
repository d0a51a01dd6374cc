# Gives a server the settings of its backup. $0 is the verb, $1 k3s' data folder, and $2 the name of the recovery.
etc=/etc/rancher/k3s kept=$1/settings.before-$2 undone=$1/settings.undone-$2 staged=$1/restore-$2

# Writes the file $2 to $3, without the top-level keys that match $1.
write_without() {
  awk -v keys="^[\"']?($1)[+]?[\"']?\$" '
    /^[^ #-]/ { key = $0; sub(/:.*/, "", key); is_dropped = key ~ keys }
    !is_dropped || /^#/' "$2" > "$3.new"
  sync "$3.new"
  if cmp -s "$3.new" "$3"; then rm "$3.new"; else mv "$3.new" "$3"; fi
}

# Prints the keys that would make k3s join another server, or start with another token than that of the backup.
foreign_keys() {
  token=$(tr -d ' \n\r\t' < "$staged/token")
  case $(grep "^[\"']*token[\"']*:" "$1") in
    *"${token#K10*::*:}"*) echo 'server|token-file' ;;
    *) echo 'server|token-file|token' ;;
  esac
}

apply() {
  mkdir -p $etc
  umask 077
  if [ ! -e "$kept" ]; then
    mkdir -p "$kept.partial"
    cp -a $etc/. "$kept.partial/k3s"
    sync -f "$kept.partial"
    mv "$kept.partial" "$kept"
  fi
  for file in "$etc/config.yaml" "$etc"/config.yaml.d/*.yaml; do
    [ -e "$file" ] || continue
    keys=$(foreign_keys "$file")
    write_without "$keys" "$file" "$file"
  done
  if [ -e "$staged/config.yaml" ]; then
    keys=$(foreign_keys "$staged/config.yaml")
    if [ "$1" = agent ]; then
      # An agent keeps its own name, labels and addresses.
      mkdir -p $etc/config.yaml.d
      keys="$keys|node-.*|with-node-id|bind-address|advertise-address"
      write_without "$keys" "$staged/config.yaml" $etc/config.yaml.d/cluster.yaml
    elif [ ! -e $etc/config.yaml ]; then
      write_without "$keys" "$staged/config.yaml" $etc/config.yaml
    fi
  fi
  if [ -e "$staged/registries.yaml" ] && [ ! -e $etc/registries.yaml ]; then
    cp "$staged/registries.yaml" $etc/registries.new
    sync $etc/registries.new
    mv $etc/registries.new $etc/registries.yaml
  fi
  : > "$kept/applied"
}

put_back() {
  [ -e "$kept" ] || return 0
  if [ ! -e "$undone" ]; then
    mkdir -m 700 "$undone"
    cp -a $etc/. "$undone/k3s"
  fi
  rm -f $etc/config.yaml $etc/registries.yaml $etc/config.yaml.d/*.yaml "$kept/applied"
  cp -a "$kept/k3s/." $etc/
  echo "note: the settings of the restored server were moved aside to $undone"
}

checksums() {
  for file in "$etc/config.yaml" "$etc/registries.yaml" "$etc"/config.yaml.d/*.yaml; do
    [ ! -e "$file" ] || sha256sum "$file" || exit
  done
}

case $0 in
  apply) apply "$3" ;;
  applied) [ -e "$kept/applied" ] ;;
  put-back) put_back ;;
  checksums) checksums ;;
  *) exit 2 ;;
esac
