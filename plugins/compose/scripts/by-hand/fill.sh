# shellcheck shell=sh disable=SC2154,SC2016
# fill FOLDER CONTAINER PATH: replaces what Docker has copied from the image into a volume of $c.
fill() {
  from=$1$(lookup "\"anonymous\":[\"$2\",\"$3\"]" path) && to=$(mounted "$3") &&
    find "${to:?}" -mindepth 1 -delete && cp -aT "$from" "$to"
}
