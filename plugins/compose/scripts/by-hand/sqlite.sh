# shellcheck shell=sh disable=SC2154,SC2016
grep '^database.sqlite:' "$data"/manifest | while IFS=$(printf '\t') read -r _ url dump; do
  file=${url#sqlite://}
  case $file in /*) ;; *) file=$(lookup "\"name\":\"${file%%/*}\",\"path\"" path)/${file#*/} ;; esac
  mkdir -p "$back${file%/*}" && cp -a "$back$dump"/dump "$back$file"
done
