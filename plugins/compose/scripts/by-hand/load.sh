# shellcheck shell=sh disable=SC2154,SC2016
# load CONTAINER: gets the very image that it ran from the backup.
load() {
  entry="\"name\":\"$1\",\"service\""
  image=$(lookup "$entry" image) && id=$(lookup "$entry" image_id) &&
    new=$(restic dump --no-lock --tag "image=$id" latest /image.tar | docker load -q) &&
    case $image in *@*) pull "$1" ;; *) docker tag "${new##* }" "$image" ;; esac
}
