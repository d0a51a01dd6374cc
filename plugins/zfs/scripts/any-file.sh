# Prints a file below the absolute path $1, if there is one.
find "/$1" ! -type d -print -quit
