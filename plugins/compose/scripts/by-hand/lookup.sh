# shellcheck shell=sh disable=SC2154,SC2016
# lookup TEXT KEY: prints a value of the catalog's entry that has this text.
lookup() {
  tr '{' '\n' < "$data"/catalog.json | grep -F "$1" | grep -o "\"$2\":\"[^\"]*" | cut -d '"' -f 4 |
    head -n 1 | grep .
}
