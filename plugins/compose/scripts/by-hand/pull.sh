# shellcheck shell=sh disable=SC2154,SC2016
# pull CONTAINER: gets the very image that it ran. If that is gone, pull the image by its name.
pull() {
  entry="\"name\":\"$1\",\"service\""
  image=$(lookup "$entry" image) && id=$(lookup "$entry" image_id) &&
    digest=$(lookup "\"id\":\"$id\",\"digest\"" digest) &&
    docker pull -q "$digest" && docker tag "$digest" "${image%@*}"
}
