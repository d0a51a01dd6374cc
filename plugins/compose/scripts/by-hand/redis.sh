# shellcheck shell=sh disable=SC2154,SC2016
# put_redis DUMP FILE: Redis reads the dump at its start, as its snapshot or as its log.
put_redis() { put "$1" "$2" && chmod 644 "$2" && chown --reference="$(dirname "$2")" "$2"; }
