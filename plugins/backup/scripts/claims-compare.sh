# Counts what has become of the files of a snapshot: SNAPSHOT SAVED_FOLDER FOLDER SINCE
# A changed file is still the saved one if it was born by SINCE. Each line has a kind, a fate, files, bytes and an example.
export LC_ALL=C TZ=UTC0 SAVED_FOLDER="${2%/}"
cd "$3" || exit
cache=--no-cache
[ ! -d /var/cache/restic ] || cache=--cache-dir=/var/cache/restic

{
  find . -type f -newermt "@$4" -exec grep -Lz . {} + 2> /dev/null | sed 's/^/zeroed /'
  # A running app removes files meanwhile. Those that can't be read count as gone.
  find . -type f -exec stat -c 'live %W %s %y %n' {} + 2> /dev/null
  restic --no-lock "$cache" ls --long --recursive "$1" "$2" && echo complete
} | awk -v since="$4" '
  function count(fate, path, size,    kind, key) {
    kind = "data"
    if (path ~ /\/\.?([Ll]ogs?|[Cc]ache|tmp|pg_wal)\/|\.(log[-.0-9gz]*|pid|lock)$|-(wal|shm)$/) kind = "transient"
    key = kind " " fate
    files[key]++
    bytes[key] += size
    if (size + 0 >= largest[key] + 0) { largest[key] = size; example[key] = substr(path, 2) }
  }
  { path = substr($0, index($0, "/")) }
  $1 == "zeroed" { zeroed[path] }
  $1 == "live" {
    live[path] = $2 " " $3 " " $4 substr($5, 1, 8)
    count("live", path, path in zeroed ? 0 : $3)
  }
  /^-/ {
    path = substr(path, length(ENVIRON["SAVED_FOLDER"]) + 1)
    if (!(path in live)) { count("gone", path, $4); next }
    split(live[path], now, " ")
    is_unchanged = now[2] == $4 && now[3] == $5 $6
    is_edited = !(path in zeroed && $4 > 0) && now[1] + 0 > 0 && now[1] + 0 <= since + 0 && now[2] * 2 >= $4 + 0
    count(is_unchanged || is_edited ? "kept" : "replaced", path, $4)
  }
  { is_complete = $0 == "complete" }
  END {
    if (!is_complete) exit 1
    for (key in files) printf "%s %d %.0f %s\n", key, files[key], bytes[key], example[key]
  }'
