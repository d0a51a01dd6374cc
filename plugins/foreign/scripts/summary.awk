# Reads the long listing of restic, borg, tar or find, and prints a summary whose size is limited:
#
#   KIND BYTES FILES TIME PATH     KIND: d folder, i folder without an entry of its own, f file, l anything else
#   partial PATH                   a folder of which entries are left out
#   escapes PATH                   a member with `..`
#   omits PATH                     a file that an incremental archive names, and doesn't have; at most 1000
#   link PATH<tab>TARGET           a symbolic link
#   absent PATH                    one of $WANTED that isn't there
#   unread MESSAGE                 a folder that can't be listed
#   end whole|cut
#
# It has the shallowest entries, and those with telling names at any depth. Folders have the sums of all below them.
BEGIN {
  MOST = 20000; MOST_IN_FOLDER = 200; MOST_TELLING = 5000; deepest = 40
  words = tool == "restic" ? 6 : tool == "tar" ? 7 : 3
  for (i = 1; i <= words; i++) front = front "[^ ]+ +"
  front = "^" front
  kind["/"] = "i"
  for (i = split(ENVIRON["WANTED"], part, "\n"); i > 0; i--)
    for (path = part[i]; path ~ /^\/./; path = parent_of(path)) wanted[path] = telling[path] = 1
}

function is_telling(path, name) {
  if (path ~ /\/(node_modules|\.git|overlay2|site-packages)\/|^\/usr\/(share|lib)\//) return 0
  return name ~ /^(.*compose.*\.ya?ml|.*\.env|\.autorestic\.yml|_data|toc\.dat|(opts|config\.v2|hostconfig)\.json|\.HA_VERSION)$/ ||
    path ~ /^\/(etc\/(passwd|hostname|fstab|systemd\/system\/multi-user.target.wants\/.*)|var\/lib\/dpkg\/status)$/ ||
    name ~ /^(PG_VERSION|postmaster\.pid|ibdata1|ibtmp1|mongod\.lock)$/ && path !~ /\/base\/[0-9]+\/PG_VERSION$/ ||
    name ~ /\.((sql|dump|pgdump|psql)(\.(gz|zst|xz|bz2))?|(db|db3|sqlite|sqlite3)(-wal|-journal|\.bak|\.backup|\.gz)?)$/ ||
    path ~ /borgmatic[^\/]*\/([a-z]+_databases(\/|$)|bootstrap\/manifest\.json$|[^\/]*\.ya?ml$)/
}

function parent_of(path) {
  sub(/\/[^\/]*$/, "", path)
  return path == "" ? "/" : path
}

# Forgets the deepest level.
function make_room(path) {
  deepest--
  for (path in depth) if (depth[path] > deepest && !(path in telling)) {
    if (parent_of(path) in kind) partial[parent_of(path)] = 1
    delete kind[path]; delete depth[path]; delete bytes[path]; delete files[path]; delete time[path]
    delete entries[path]; delete partial[path]
    count--
  }
}

/^(omits|escapes|unread) / { if (passed_on[$1]++ < 1000) print; next }
tool == "tar" && /^block [0-9]+: \*\* Block of NULs/ { has_end = 1 }
tool == "tar" && /^N / && omitted++ < 1000 { print "omits", last_path "/" substr($0, 3) }
tool == "tar" && /^[DNY] / { next }

{
  mode = tool == "tar" ? $3 : $1
  if (length(mode) < 10 || mode !~ /^[-a-zA-Z?]+$/ || !match($0, front)) next
  path = substr($0, RLENGTH + 1)
  if (tool == "restic") { size = $4; when = $5 "T" $6 }
  else if (tool != "tar") { size = $2; when = $3 }
  else { size = $5; when = $6 "T" $7 }
  # restic writes the setuid, setgid and sticky bits as letters in front of the nine permissions.
  type = mode ~ /^d/ ? "d" : substr(mode, 1, length(mode) - 9) ~ /^[-hugt]+$/ ? "f" : "l"
  target = mode ~ /^[lL]/ && match(path, / -> /) ? substr(path, RSTART + 4) : ""
  if (target != "") path = substr(path, 1, RSTART - 1)
  if (mode ~ /^h/) sub(/ link to .*/, "", path)
  if (type != "f") size = 0

  levels = 0
  parts = split(path, part, "/")
  for (i = 1; i <= parts; i++) {
    if (part[i] == "..") { if (escapes++ < 5) print "escapes", path; next }
    if (part[i] != "" && part[i] != ".") part[++levels] = part[i]
  }
  path = ""
  for (i = 1; i <= levels; i++) path = path "/" part[i]
  last_path = path
  tells = levels > 0 && tellings < MOST_TELLING && is_telling(path, part[levels])
  tellings += tells

  here = "/"
  for (i = 1; ; i++) {
    bytes[here] += size; files[here] += type == "f"
    if (i > levels) { kind[here] = type; time[here] = when; if (target != "") link[here] = target; break }
    below = (i == 1 ? "" : here) "/" part[i]
    if (!(below in kind)) {
      if (!tells && !(below in wanted) && (i > deepest || here ~ /^\/usr\/(share|lib|include|src)\// || entries[here] >= MOST_IN_FOLDER)) { partial[here] = 1; break }
      kind[below] = "i"; depth[below] = i; entries[here]++; count++
    }
    if (tells) telling[below] = 1
    here = below
  }
  while (count > MOST + 8 * tellings && deepest > 1) make_room()
}

END {
  for (path in kind) printf "%s %.0f %.0f %s %s\n", kind[path], bytes[path], files[path], path in time ? time[path] : "-", path
  for (path in partial) if (path in kind) print "partial", path
  for (path in link) if (path in kind) print "link", path "\t" link[path]
  for (path in wanted) if (!(path in kind)) print "absent", path
  if (tellings >= MOST_TELLING) print "crowded"
  print "end", (tool != "tar" || has_end ? "whole" : "cut")
}
