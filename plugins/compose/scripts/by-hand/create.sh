# shellcheck shell=sh disable=SC2154,SC2016
# create NAME SETTINGS CHANGES HOST_CHANGES: makes a container from its saved settings.
create() {
  config=$(sed -n '1s/.$//p' "$2") host=$(sed -n '2s/.$//p' "$2")
  printf '%s%s,"HostConfig":%s%s} }' "$config" "$3" "$host" "$4" > "$back"/request
  post "/containers/create?name=$1"
}
