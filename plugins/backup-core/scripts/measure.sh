# Measures the files of an item, and finds out what has become of some earlier ones. No contents leave the host.
# shellcheck disable=SC2154 # jobs.sh sets $scratch.

# Prints the machine, the mount point, the file system's UUID and the birth of a path, a line each: PATH
look_origin() (
  path=$1
  until [ -e "$path" ] || [ -z "$path" ]; do path=${path%/*}; done
  mount=$(findmnt -no UUID,TARGET -T "${path:-/}" 2> /dev/null) || mount=$(df -P "${path:-/}" | sed -n '2s|^.*% /| /|p')
  # Of several mounts in one place, the last one counts.
  mount=${mount##*'
'}
  birth=$(TZ=UTC0 stat -c '%w %i' "$1" 2> /dev/null) || :
  case $birth in 2*) ;; *) birth='' ;; esac
  cksum 2> /dev/null < /etc/machine-id || echo
  printf '%s\n' "${mount:+/${mount#*/}}" "${mount%%[ /]*}" "$birth"
)

# look_measure PATH TRANSIENT_WORDS EARLIER PATTERN...: leaves out what matches a pattern of `find`.
# EARLIER has a line `BYTES TIME NAME` for each file that is looked for. It prints:
#
#   total FILES BYTES LASTING_FILES LASTING_BYTES COMPACTED_BYTES BYTES_ON_DISK
#   part LASTING_FILES FOLDER                 for the folders of as many levels as have 100 together, up to four
#   disk FOLDER                               for each mount point inside it
#   link NUMBER PATH                          the real path of an earlier file that is only reached through a link
#   SIGNATURE ROLE BYTES TIME BIRTH NAME      ROLE: sample, or the number of a line of EARLIER
look_measure() {
  # Without TZ, `find` reads the time zone's file again for each time that it prints.
  export LC_ALL=C TZ=UTC0 ROOT="$1" TRANSIENT="$2" EARLIER="$3" MOUNTS=/proc/self/mounts
  shift 3
  for pattern; do
    shift
    set -- "$@" -path "$pattern" -prune -o
  done
  # The first form takes half the time, but BusyBox lacks it.
  case $(find / -prune -printf %Ts 2> /dev/null) in
    [0-9]*) set -- "$@" -type f -printf '%s %Ts %b/%n %p\n' ;;
    *) set -- "$@" -type f -exec stat -c '%s %Y %b/%h %n' {} + ;;
  esac
  # Applications remove files meanwhile. What can't be read counts as gone.
  find "$ROOT" \( -name lost+found -o -name '.runbook*' \) -prune -o "$@" 2> /dev/null | choose_files > "$scratch"
  { read -r total; echo "$total"; add_signatures; } < "$scratch"
  [ "$total" != 'total 0 0 0 0 0 0' ] || [ -n "$(find / -prune -exec stat -c %Y {} +)" ] ||
    fail "files can't be measured without find and stat"
}

# look_saved_measure SNAPSHOT PATH TRANSIENT_WORDS BIRTH: prints an empty origin, and a measure without signatures.
look_saved_measure() {
  export LC_ALL=C TZ=UTC0 ROOT="$2" TRANSIENT="$3" EARLIER='' MOUNTS=/dev/null
  printf '\n\n\n\n'
  { read_repository ls --long --recursive "$1" "$2" && : > "$scratch.complete"; } | awk -v birth="$4" '
    $1 ~ /^[-ugt]+[-r][-w][-x]/ && !/\/(lost\+found\/|\.runbook)/ {
      split($5 "-" $6, time, /[-:]/)
      year = time[1] - (time[2] < 3); month = (time[2] + 9) % 12
      days = 365 * year + int(year / 4) - int(year / 100) + int(year / 400) + int((153 * month + 2) / 5) + time[3] - 719469
      printf "%s %.0f %s %s\n", $4, ((days * 24 + time[4]) * 60 + time[5]) * 60 + time[6], birth, substr($0, index($0, "/"))
    }' | choose_files | sed 's/^sample/ &/'
  [ -e "$scratch.complete" ]
}

# Sums up a list of files. It chooses an even sample, the largest, the newest, the twelve largest databases and dumps,
# a file of each disk, and the best match for each earlier file.
# A line is `BYTES TIME BLOCKS/LINKS PATH`; that of a snapshot has a birth instead.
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
        names[i] = name; by_name[name] = i; versions[i] = word[1] " " word[2]; shapes[i] = shape(name)
        by_version[versions[i]]; by_shape[shapes[i]]
        if (word[2] + 0 > newest) newest = word[2] + 0
      }
      split("log pid lock tmp part crdownload db-wal db-shm db-journal sqlite-wal sqlite-shm sqlite3-wal sqlite3-shm", word, " ")
      for (i in word) class_of_ending[word[i]] = "transient"
      split("sst ldb tsm aof cfs cfe si zap", word, " ")
      for (i in word) class_of_ending[word[i]] = "compacted"
      split("db db3 sqlite sqlite3 kdbx sql dump", word, " ")
      for (i in word) is_database[word[i]]
      while ((getline < ENVIRON["MOUNTS"]) > 0) {
        gsub(/\\040/, " ", $2)
        if (index($2, root "/") == 1 && $3 !~ /overlay|squashfs|iso9660|udf/) disks[substr($2, length(root) + 1) "/"]
      }
      stride = 1; least = 0; folder = "?"
    }
    $2 ~ /^-?[0-9]+$/ {
      name = substr($0, length($1 $2 $3 root) + 4)
      files++; bytes += $1; with_blocks[$3]++
      base = substr(name, length(folder) + 1)
      if (index(name, folder) != 1 || index(base, "/")) {
        folder = name; sub(/[^\/]*$/, "", folder)
        base = substr(name, length(folder) + 1); folder_class = class_of_folder(folder)
        split(folder, word, "/"); top = word[2] "/" word[3] "/" word[4] "/" word[5]
        disk = ""
        for (i in disks) if (index(folder, i) == 1 && length(i) > length(disk)) disk = i
      }
      ending = word[split(base, word, ".")]
      class = folder_class != "" ? folder_class : ending in class_of_ending ? class_of_ending[ending] : ""
      if (class == "compacted") compacted += $1
      if (class != "" || index(base, ".log.") || index(base, ".log-")) next

      line = $1 " " $2 " " $3 " " name
      if (lasting++ % stride == 0) sample[count++] = line
      if (count == 30) { count = 15; stride *= 2; for (i = 0; i < count; i++) sample[i] = sample[2 * i] }
      lasting_bytes += $1; below[top]++
      if (disk != "" && !(disk in first_of) && disk_count++ < 12) first_of[disk] = line
      if ((ending in is_database || index(base, ".sql.")) && $1 > database_bytes[least] + 0) {
        databases[least] = line; database_bytes[least] = $1 + 0
        for (i = 0; i < 12; i++) if (database_bytes[i] + 0 < database_bytes[least] + 0) least = i
      }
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
      for (i in with_blocks) if (split(i, word, "/") == 2 && word[2] > 0) room += with_blocks[i] * 512 * word[1] / word[2]
      printf "total %.0f %.0f %.0f %.0f %.0f %.0f\n", files, bytes, lasting, lasting_bytes, compacted, room
      for (i = 0; i < count; i++) print "sample", sample[i]
      if (largest != "") print "sample", largest
      if (latest != "") print "sample", latest
      for (i in databases) print "sample", databases[i]
      for (i in matches) print i, matches[i]
      for (disk in first_of) print "sample", first_of[disk]
      for (disk in disks) print "disk", disk
      for (i = 1; i <= wanted; i++) if (ranks[i] < 2) print "link", i, root names[i]
      for (level = 1; level <= 4 && tops <= 100; level++) {
        split("", parts)
        for (top in below) {
          split(top, word, "/"); name = word[1]
          for (i = 2; i <= level; i++) name = name "/" word[i]
          if (level == 1 || word[level] != "") { tops += !(name in parts); parts[name] += below[top] }
        }
        if (tops <= 100) for (name in parts) print "part", parts[name], name
      }
    }'
}

# Puts the kind of its first bytes before each file: empty, zeros, text, or a checksum of the two that name its format.
# It also fills in their births.
add_signatures() {
  printf '\377\0\377runbook\377\0\377' > "$scratch.gap"
  set -- "$scratch.gap"
  while IFS= read -r line; do
    case $line in
      part\ * | disk\ *) printf '%s\n' "$line" ;;
      link\ *) [ ! -f "${line#* * }" ] || printf '%s %s\n' "${line%% /*}" "$(readlink -f "${line#* * }")" ;;
      *) set -- "$@" "${ROOT%/}${line#* * * * }" "$scratch.gap" ;;
    esac
  done
  stat -c '%W %n' "$@" > "$scratch.births" 2> /dev/null || :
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
      root = ENVIRON["ROOT"]; sub(/\/$/, "", root)
      while ((getline < (ENVIRON["LIST"] ".births")) > 0) births[substr($0, length($1 root) + 2)] = $1
      while ((getline < ENVIRON["LIST"]) > 0) {
        name = substr($0, length($1 $2 $3 $4) + 5)
        if ($1 ~ /^(sample|[0-9])/) print signature(heads[++count + 1]), $1, $2, $3, births[name], name
      }
    }'
}
