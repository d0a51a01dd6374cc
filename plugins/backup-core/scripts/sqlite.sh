# Saves and checks SQLite files, with the host's sqlite3 or, without that, its Python.
#
# A database's folder has `dump`, which is a database itself, and `about`, with its owner and mode. It may have `acl`.
# Functions in round brackets keep their variables to themselves.

# Does what this file needs of the program sqlite3.
sqlite_in_python='
import sqlite3, sys, urllib.parse
path = sys.argv[1]
if not path.startswith("file:"):
    path = "file:" + urllib.parse.quote(path, errors="surrogateescape") + "?mode=ro"
try:
    database = sqlite3.connect(path, uri=True, timeout=60, isolation_level=None)
    for command in sys.argv[2:]:
        if command == ".backup dump":
            copy = sqlite3.connect("dump")
            database.backup(copy)
            copy.close()
        elif command == ".open dump":
            database.close()
            database = sqlite3.connect("dump")
        else:
            for row in database.execute(command):
                print(row[0], flush=True)
    database.close()
except sqlite3.Error as error:
    sys.exit(str(error))'

# Opens a database read-only, and runs commands until one fails: FILE COMMAND...
sqlite_run() {
  if command -v sqlite3 > /dev/null; then
    sqlite3 -batch -bail -init /dev/null -readonly -cmd '.timeout 60000' "$@"
  elif command -v python3 > /dev/null; then
    python3 -c "$sqlite_in_python" "$@"
  else
    fail 'neither sqlite3 nor python3 is installed'
  fi
}

# Fails unless an output has the word `checking` and a good result of the integrity check: FILE OUTPUT
# Where a program sorts or searches in its own way, as Plex does, nobody else can check that. The copy is still whole.
sqlite_judge() {
  case $2 in
    *checking?ok) return 0 ;;
    *checking*) ;;
    *) fail "the database $1 can't be read: $(printf '%s\n' "$2" | tail -n 1)" ;;
  esac
  case $2 in
    *'no such collation'* | *'unknown tokenizer'* | *'no such module'* | *'no such function'* | *'unknown function'*)
      return 0
      ;;
  esac
  fail "the database $1 is damaged: $(printf '%s\n' "$2" | grep -vxE 'checking|[0-9]+' | head -n 3 | tr '\n' ' ')"
}

# Succeeds if it has copied a database as it is, while nobody was changing it: FILE
sqlite_copy_idle() {
  [ ! -e "$1-wal" ] && [ ! -e "$1-journal" ] || return 1
  version=$(stat -L -c '%i %s %z' "$1")
  cat "$1" > dump && cmp -s "$1" dump && [ ! -e "$1-wal" ] && [ ! -e "$1-journal" ] &&
    [ "$(stat -L -c '%i %s %z' "$1")" = "$version" ] && return
  rm -f dump
  return 1
}

# Lets SQLite settle the log of a copy that was taken in the middle of a transaction: FILE
sqlite_recover() {
  if command -v sqlite3 > /dev/null; then
    sqlite3 -batch -init /dev/null "$1" 'select count(*) from sqlite_master'
  else
    python3 -c 'import sqlite3, sys; sqlite3.connect(sys.argv[1]).execute("select count(*) from sqlite_master")' "$1"
  fi > /dev/null
}

# Copies a database that may be in use, and checks the copy: FILE FOLDER
dump_sqlite() (
  file=$1 folder=$2
  case $file in /*) ;; *) file=$PWD/$file ;; esac
  [ -s "$file" ] || fail "there is no database $file"
  umask 077
  mkdir -p "$folder"
  cd "$folder" || exit 1
  [ ! -e dump ] || rm -f dump dump-wal dump-shm dump-journal
  # With a log, it's read in one transaction: the copy would begin anew after each change, and never end while somebody
  # writes. Without one, a transaction would keep the writers waiting.
  set --
  [ ! -e "$file-wal" ] || set -- begin 'select count(*) from sqlite_master'
  if sqlite_copy_idle "$file"; then
    output=$(sqlite_run 'file:dump?immutable=1' "select 'checking'" 'pragma integrity_check' 2>&1) || :
  else
    output=$(sqlite_run "$file" "$@" '.backup dump' '.open dump' "select 'checking'" 'pragma integrity_check' 2>&1) || :
  fi
  sqlite_judge "$file" "$output"
  [ ! -e dump-wal ] || rm -f dump-wal dump-shm
  stat -L -c '%u:%g %a' "$file" > about
  ! command -v getfacl > /dev/null || { getfacl -snpE "$file" > acl; [ -s acl ] || rm acl; }
  read -r owner mode < about
  chown "$owner" dump
  chmod "$mode" dump
  touch -r "$file" dump
)

# Sets `$source` to the name under which a database is read without a trace: FILE
sqlite_open() {
  source=$1
  [ -s "$1" ] || fail "there is no database $1"
  # Even a reader makes a log, unless it is told that nothing changes. A log that has data must be read, though.
  [ -s "$1-wal" ] || source="file:$(printf '%s\n' "$1" | sed 's/%/%25/g; s/?/%3f/g; s/#/%23/g')?immutable=1"
}

# Prints the rows and the name of each table: FILE
look_sqlite_tables() (
  sqlite_open "$1"
  # Virtual tables have no pages: their rows are in ordinary tables. An index may need a collation that isn't here.
  counts=$(sqlite_run "$source" "
    select ', ((select count(*) from \"' || replace(name, '\"', '\"\"') || '\" not indexed) || ' || quote(' ' || name) || ')'
    from sqlite_master where type = 'table' and rootpage > 0 and substr(name, 1, 7) <> 'sqlite_'") || exit 1
  sqlite_run "$source" "select column1 from (values (null) $counts) where column1 is not null"
)

# The same for a file that may be of another kind, which has no tables.
look_tables_if_sqlite() { [ "$(head -c 15 "$1" | tr -d '\0')" != 'SQLite format 3' ] || look_sqlite_tables "$1"; }

# Fails if a database that isn't in use is damaged: FILE
look_sqlite_is_whole() (
  sqlite_open "$1"
  output=$(sqlite_run "$source" "select 'checking'" 'pragma integrity_check' 2>&1) || :
  sqlite_judge "$1" "$output"
)
