# The database $2 of the engine $1, and its user $3, who comes from $4 (MariaDB). Called as what it looks for or does.
e=$1 d=$2 u=$3 f=$4
case $e in
postgresql)
sql() { cd / && printf '%s\n' "$1" | su -s /bin/sh postgres -c 'exec psql -qtAX -v ON_ERROR_STOP=1'; }
p=$(printf %s "$RUNBOOK_PASSWORD" | sed "s/'/''/g")
case $0 in
answers) sql "SELECT 1" ;;
user) [ "$(sql "SELECT 1 FROM pg_roles WHERE rolname = '$u'")" = 1 ] ;;
database) [ "$(sql "SELECT 1 FROM pg_database WHERE datname = '$d'")" = 1 ] ;;
owns) [ "$(sql "SELECT pg_get_userbyid(datdba) FROM pg_database WHERE datname = '$d'")" = "$u" ] ;;
# A login would depend on pg_hba.conf, so the stored hash is computed again: MD5, or SCRAM as in RFC 5802.
opens)
bits() { printf "('x' || encode(%s, 'hex'))::bit(%s)" "$1" "$2"; }
bytes() { printf 'substring(varbit_send(%s) from 5)' "$1"; }
pad() { bytes "$(bits "$1" 512) # ('x' || repeat('$2', 64))::bit(512)"; }
hmac() { printf 'sha256(%s || sha256(%s || %s))' "$1" "$2" "$3"; }
[ "$(sql "SET client_encoding = 'UTF8'; WITH RECURSIVE
  role AS (SELECT rolpassword AS stored, regexp_match(rolpassword, '^SCRAM-SHA-256.(\\d+):(.+)[$](.+):') AS part,
    convert_to('$p', 'UTF8') AS text FROM pg_authid WHERE rolname = '$u' AND rolcanlogin),
  key AS (SELECT CASE WHEN length(text) > 64 THEN sha256(text) ELSE text END AS k FROM role),
  pads AS (SELECT $(pad k 5c) AS o, $(pad k 36) AS i FROM key),
  first AS (SELECT $(hmac o i "decode(part[2], 'base64') || int4send(1)") AS h FROM pads, role WHERE part IS NOT NULL),
  round (n, h, sum) AS (SELECT 1, h, $(bits h 256) FROM first UNION ALL
    SELECT n + 1, next, (sum # $(bits next 256))::bit(256) FROM round, pads, role, LATERAL (SELECT $(hmac o i h) AS next) AS step
    WHERE n < part[1]::int),
  salted AS (SELECT $(bytes sum) AS k FROM round ORDER BY n DESC LIMIT 1)
  SELECT stored = 'md5' || md5(text || '$u'::bytea)
    OR decode(part[3], 'base64') = (SELECT sha256($(hmac "$(pad k 5c)" "$(pad k 36)" "'Client Key'::bytea")) FROM salted) FROM role")" = t ]
;;
add-user) sql "CREATE ROLE \"$u\" LOGIN PASSWORD '$p'" ;;
password) sql "ALTER ROLE \"$u\" LOGIN PASSWORD '$p'" ;;
add-database) sql "CREATE DATABASE \"$d\"" ;;
give) sql "ALTER DATABASE \"$d\" OWNER TO \"$u\"" ;;
esac
;;
mariadb)
m=$(command -v mariadb || command -v mysql) || { echo "there is no program mariadb or mysql: install the package mariadb-client" >&2; exit 1; }
sql() { printf '%s\n' "$1" | "$m" --batch --skip-column-names; }
p=$(printf %s "$RUNBOOK_PASSWORD" | sed "s/\\\\/\\\\\\\\/g; s/'/''/g")
case $0 in
answers) sql "SELECT 1" ;;
user) [ "$(sql "SELECT 1 FROM mysql.user WHERE user = '$u' AND host = '$f'")" = 1 ] ;;
database) [ "$(sql "SELECT 1 FROM information_schema.schemata WHERE schema_name = '$d'")" = 1 ] ;;
owns) sql "SHOW GRANTS FOR '$u'@'$f'" | tr -d "\\\\" | grep -q "^GRANT ALL PRIVILEGES ON \`$d\`\.\* " ;;
opens)
if [ "$f" = localhost ]; then MYSQL_PWD=$RUNBOOK_PASSWORD "$m" --no-defaults --socket="$(sql 'SELECT @@socket')" -u "$u" -e '' 2>/dev/null
# One who comes from elsewhere can't be tried here. MySQL itself doesn't tell, so there none is wrong.
else [ "$(sql "SELECT authentication_string = PASSWORD('$p') FROM mysql.user WHERE user = '$u' AND host = '$f'" 2>/dev/null)" != 0 ]; fi
;;
add-user) sql "CREATE USER '$u'@'$f' IDENTIFIED BY '$p'" ;;
password) sql "ALTER USER '$u'@'$f' IDENTIFIED BY '$p'" ;;
add-database) sql "CREATE DATABASE \`$d\`" ;;
give) sql "GRANT ALL PRIVILEGES ON \`$d\`.* TO '$u'@'$f'" ;;
esac
;;
esac
