# shellcheck shell=sh disable=SC2154,SC2016
await() { for _ in $(seq 300); do "$@" > /dev/null 2>&1 && return; sleep 1; done; "$@"; }
