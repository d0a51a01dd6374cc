# Starts a script under systemd, so that it goes on without a connection. It works in a private folder, and gets this
# standard input. The file NAME.begun says that it was started.
name=$0 script=$1 folder=$2
umask 077
[ -O "$folder" ] && [ ! -L "$folder" ] || mkdir "$folder" || exit
cd "$folder" || exit
printf '%s\n' "$script" > "$name.sh"
cat > "$name.input"
systemd-run --quiet --collect --same-dir sh -c "exec sh $name.sh < $name.input"
touch "$name.begun"
sync "$name.begun" .
