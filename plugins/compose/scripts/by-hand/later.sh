# shellcheck shell=sh disable=SC2154,SC2016
while IFS=$(printf '\t') read -r kind name source _; do
  if [ "$kind" = path ] && [ ! -e "$name" ] && [ ! -L "$name" ]; then put "$back$name" "$name"; fi
  if [ "$kind" = volume ] && ! docker volume inspect "$name" > /dev/null 2>&1; then
    docker volume create "$name" && put "$back$source" "$(volume "$name")"
  fi
done < "$data"/manifest
