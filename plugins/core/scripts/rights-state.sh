# Prints owner, group and mode of each path in the list on standard input.
cut -d ' ' -f 4- | tr '\n' '\0' | xargs -0 stat -c '%u %g %a %n' | sha256sum
