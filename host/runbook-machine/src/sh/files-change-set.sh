begin "$@"
enter_parent
same || differs
if attributes "$6" "$7" "$8" "$n"; then changed "$n" .; else printf 'K\0unchanged\0'; fi
