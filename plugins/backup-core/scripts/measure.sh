# Measures the files of an item, and finds out what has become of some earlier ones. No contents leave the host.
# shellcheck disable=SC2154 # jobs.sh sets $scratch.

# Prints the machine, the mount point, the file system's UUID and the birth of a path, a line each: PATH
look_origin() (
  path=$1
  until [ -e "$path" ] || [ -z "$path" ]; do path=${path%/*}; done
  disk=$(findmnt -no TARGET -T "${path:-/}" 2> /dev/null | tail -n 1)
  [ -n "$disk" ] || disk=$(df -P "${path:-/}" | sed -n '2s|^.*% /|/|p')
  printf '%s\n' "$(cksum 2> /dev/null < /etc/machine-id)" "$disk" \
    "$(findmnt -no UUID -T "${path:-/}" 2> /dev/null | tail -n 1)" \
    "$(TZ=UTC0 stat -c '%w %i' "$1" 2> /dev/null | grep '^2')"
)

# look_measure PATH TRANSIENT_WORDS EARLIER PATTERN...: leaves out what matches a pattern of `find`.
# EARLIER has a line `BYTES TIME NAME` for each file that is looked for. It prints:
#
#   total FILES BYTES LASTING_FILES LASTING_BYTES COMPACTED_BYTES
#   SIGNATURE ROLE BYTES TIME BIRTH NAME      ROLE: sample, or the number of a line of EARLIER
look_measure() {
  export LC_ALL=C ROOT="$1" TRANSIENT="$2" EARLIER="$3"
  shift 3
  for pattern; do
    shift
    set -- "$@" -path "$pattern" -prune -o
  done
  # Applications remove files meanwhile. What can't be read counts as gone.
  find "$ROOT" \( -name lost+found -o -name '.runbook*' \) -prune -o "$@" -type f -exec stat -c '%s %Y %W %n' {} + \
    2> /dev/null | choose_files > "$scratch"
  head -n 1 "$scratch"
  sed 1d "$scratch" | add_signatures
}

# Sums up a list of files, and chooses an even sample, the largest, the newest, and the best match for each earlier one.
choose_files() {
  awk '
    function shape(name) { gsub(/[0-9a-f-]*[0-9][0-9a-f-]*/, "#", name); return name }
    function offer(earlier, rank) { if (rank > ranks[earlier]) { ranks[earlier] = rank; matches[earlier] = line } }
    function class_of_folder(folder) {
      if (tolower(folder) ~ transient) return "transient"
      return folder ~ /\/(objects\/([0-9a-f][0-9a-f]|pack)|wal|chunks_head|01[0-9A-Z][0-9A-Z][0-9A-Z][0-9A-Z]+)\// ? "compacted" : ""
    }
    BEGIN {
      root = ENVIRON["ROOT"]; sub(/\/$/, "", root)
      transient = "[^a-z](" ENVIRON["TRANSIENT"] ")/"
      wanted = split(ENVIRON["EARLIER"], lines, "\n")
      for (i = 1; i <= wanted; i++) {
        split(lines[i], word, " ")
        name = substr(lines[i], length(word[1] word[2]) + 3)
        by_name[name] = i; versions[i] = word[1] " " word[2]; shapes[i] = shape(name)
        by_version[versions[i]]; by_shape[shapes[i]]
        if (word[2] + 0 > newest) newest = word[2] + 0
      }
      split("log pid lock tmp part crdownload db-wal db-shm db-journal sqlite-wal sqlite-shm sqlite3-wal sqlite3-shm", word, " ")
      for (i in word) class_of_ending[word[i]] = "transient"
      split("sst ldb tsm aof cfs cfe si zap", word, " ")
      for (i in word) class_of_ending[word[i]] = "compacted"
      stride = 1; folder = "?"
    }
    $2 ~ /^-?[0-9]+$/ {
      name = substr($0, length($1 $2 $3 root) + 4)
      files++; bytes += $1
      base = substr(name, length(folder) + 1)
      if (index(name, folder) != 1 || index(base, "/")) {
        folder = name; sub(/[^\/]*$/, "", folder)
        base = substr(name, length(folder) + 1); folder_class = class_of_folder(folder)
      }
      ending = word[split(base, word, ".")]
      class = folder_class != "" ? folder_class : ending in class_of_ending ? class_of_ending[ending] : ""
      if (class == "compacted") compacted += $1
      if (class != "" || index(base, ".log.") || index(base, ".log-")) next

      line = $1 " " $2 " " $3 " " name
      if (lasting++ % stride == 0) sample[count++] = line
      if (count == 30) { count = 15; stride *= 2; for (i = 0; i < count; i++) sample[i] = sample[2 * i] }
      lasting_bytes += $1
      if ($1 > largest_bytes + 0) { largest_bytes = $1; largest = line }
      if ($2 > latest_time + 0) { latest_time = $2; latest = line }
      if (name in by_name) { offer(by_name[name], 3); next }
      # A file may have been moved, or have a successor with another date or number. Each explains one earlier file.
      version = $1 " " $2
      if (version in by_version) {
        for (i = 1; i <= wanted; i++) if (versions[i] == version && ranks[i] < 2) { offer(i, 2); next }
        delete by_version[version]
      }
      if (!wanted || $2 < newest || !((similar = shape(name)) in by_shape)) next
      for (i = 1; i <= wanted; i++) if (shapes[i] == similar && !ranks[i]) { offer(i, 1); next }
      delete by_shape[similar]
    }
    END {
      printf "total %.0f %.0f %.0f %.0f %.0f\n", files, bytes, lasting, lasting_bytes, compacted
      for (i = 0; i < count; i++) print "sample", sample[i]
      if (largest != "") print "sample", largest
      if (latest != "") print "sample", latest
      for (i in matches) print i, matches[i]
    }'
}

# Puts the kind of its first bytes before each file: empty, zeros, text, or a checksum of the two that name its format.
add_signatures() {
  printf '\377\0\377runbook\377\0\377' > "$scratch.gap"
  set -- "$scratch.gap"
  while IFS= read -r line; do set -- "$@" "${ROOT%/}${line#* * * * }" "$scratch.gap"; done
  head -q -c 64 "$@" 2> /dev/null | od -An -v -tx1 | tr -d '\n' | LIST=$scratch awk '
    function signature(bytes,   rest, sum, i) {
      if (bytes == "") return "empty"
      if (bytes !~ /[1-9a-f]/) return "zeros"
      rest = bytes
      gsub(/ [c-f].( [89ab].)+| [c-f].$| [2-7].| 0[9acd]| 1b/, "", rest)
      if (rest == "") return "text"
      for (i = 1; i <= 6; i++) sum = (sum * 17 + index("0123456789abcdef", substr(bytes, i, 1))) % 251
      return sum
    }
    {
      split($0, heads, / ff 00 ff 72 75 6e 62 6f 6f 6b ff 00 ff/)
      while ((getline line < ENVIRON["LIST"]) > 0) if (++count > 1) print signature(heads[count]), line
    }'
}
