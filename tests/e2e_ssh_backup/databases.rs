//! Databases, each dumped by its own programs: PostgreSQL, MySQL, MariaDB, Valkey, Redis and SQLite.

use runbook_tests::install_programs;

use crate::lab::{Home, PASSWORD};

const YES: &[&str] = &["--approve", "it=replace"];

/// The current PostgreSQL, behind a socket in /srv/pg, without a port.
fn postgres(home: &Home) {
    let programs = ["initdb", "pg_ctl", "psql", "pg_dump", "pg_dumpall", "pg_restore", "createdb", "dropdb"];
    install_programs(home.lab.host("h1"), "databases", &programs);
    start_postgres(home, "18");
}

/// Debian's `initdb` and `pg_ctl` are in a folder that has the version in its name.
fn start_postgres(home: &Home, version: &str) {
    home.sh(&format!(
        "PATH=/usr/lib/postgresql/{version}/bin:$PATH; install -d -o postgres /srv/pg; cd /srv/pg
         runuser -u postgres -- initdb --no-sync -A trust -D data > /dev/null
         runuser -u postgres -- pg_ctl -D data -w -o \"-c listen_addresses='' -k /srv/pg -c fsync=off\" -l log start > /dev/null 2>&1 < /dev/null"
    ));
    assert!(sql(home, "postgres", "show server_version").starts_with(version));
    sql(home, "postgres", "create role app login password 'old'");
    sql(
        home,
        "postgres",
        "create database shop owner app template template0 encoding 'UTF8' locale_provider icu icu_locale 'de-DE'",
    );
    // Both are written in one transaction, so they must be equal in each dump.
    sql(
        home,
        "shop",
        "create table a (n int); create table b (n int); insert into a values (0); insert into b values (0)",
    );
}

fn sql(home: &Home, database: &str, text: &str) -> String {
    home.sh(&format!("psql -h /srv/pg -U postgres -XAtq -v ON_ERROR_STOP=1 -d {database} <<'E'\n{text}\nE"))
}

/// `SIGQUIT` is the immediate shutdown.
const STOP_POSTGRES: &str = "kill -QUIT $(head -n 1 /srv/pg/data/postmaster.pid)";

const SAVE: &str = "create = true\nenv = { PGHOST = \"/srv/pg\" }\n";

#[test]
fn postgres_is_dumped_while_it_is_written_to() {
    let home = Home::new();
    postgres(&home);
    let writer = "while [ -e /srv/write ]; do echo 'begin; insert into a select count(*) from a; insert into b select count(*) from b; commit;'; done | psql -h /srv/pg -U postgres -Xq -d shop";
    home.sh(&format!(": > /srv/write; (setsid sh -c \"{writer}\" > /dev/null 2>&1 < /dev/null &)"));
    home.step("save", "", &format!("{SAVE}databases = [\"postgres:///shop\"]"));
    home.exec(&[]).ok().nowhere(PASSWORD);
    home.sh("rm /srv/write");

    // A dump that fails leaves no snapshot.
    home.step("save", "", &format!("{SAVE}databases = [\"postgres:///shop\", \"postgres:///mistyped\"]"));
    home.exec(&[]).code(1).stderr_has("mistyped");
    assert_eq!(home.snapshots(), 1);
    assert_eq!(home.sh("find /var/lib/runbook-backup/house -name '*dump*'"), "", "no data stay behind");

    home.step("prove", "", "env = { PGHOST = \"/srv/pg\" }");
    home.exec(&[]).ok();
    home.env.run(&["show", "--json"]).ok().stdout_has("2 tables with ");
    assert_eq!(sql(&home, "postgres", "select count(*) from pg_database where datname like '%trial%'"), "0");

    // Beside the old one, under another name.
    let into = "env = { PGHOST = \"/srv/pg\" }\nexisting = \"refuse\"\ninto = { \"postgres:///shop\" = \"postgres:///second\" }";
    home.step("restore", "", into);
    home.exec(&[]).ok();
    let counts = "select (select count(*) from a) = (select count(*) from b), (select count(*) from a) > 1";
    assert_eq!(sql(&home, "second", counts), "t|t");

    // In its place: the old one stays under another name, with its newer row.
    sql(&home, "shop", "insert into a values (-1)");
    home.step("restore", "confirm = { text = \"Replace it?\", type = \"replace\" }", "env = { PGHOST = \"/srv/pg\" }");
    home.exec(YES).ok();
    assert_eq!(sql(&home, "shop", "select count(*) from a where n = -1"), "0");
    assert_eq!(sql(&home, "shop", "select pg_get_userbyid(datdba) from pg_database where datname = 'shop'"), "app");
    home.env.run(&["plan", "x.toml"]).ok().stdout_has("0 may change, 1 unchanged");
    home.env.run(&["undo"]).ok();
    assert_eq!(sql(&home, "shop", "select count(*) from a where n = -1"), "1");
    home.sh(STOP_POSTGRES);

    // A test restore needs no live server. Without any, it doesn't pass until that is waived.
    home.step("prove", "", "");
    home.exec(&[]).ok();
    home.sh("rm $(command -v initdb) /usr/lib/postgresql/*/bin/initdb");
    home.exec(&[]).code(1).stderr_has("postgres:///shop was skipped");
    home.step("prove", "", "data_only = [\"postgres:///shop\"]");
    home.exec(&[]).ok().stderr_has("only the data of postgres:///shop");
}

/// As in Immich's database: a function finds another one only by the search path. And the database has settings of its own.
const OWN_PATH: &str =
    "create schema extra; create function extra.small(t text) returns text language sql immutable as 'select lower(t)';
alter database shop set search_path to public, extra; set search_path to public, extra;
create function plain(t text) returns text language sql immutable as 'select small(t)';
create table people (name text); insert into people values ('Ann');
revoke connect on database shop from public; grant connect on database shop to app";

#[test]
fn a_dump_that_postgres_refuses_at_first_comes_back() {
    let home = Home::new();
    postgres(&home);
    own_path_comes_back(home, "alter table people add check (plain(name) <> '')");
}

/// Immich has such an index. From version 17 on, PostgreSQL can't create one.
#[test]
fn an_index_of_postgres_15_that_needs_the_search_path_comes_back() {
    let home = Home::new();
    start_postgres(&home, "15");
    own_path_comes_back(home, "create index on people (plain(name))");
}

/// `usage` makes the table depend on the function, so that its dump can't be loaded without the search path.
fn own_path_comes_back(home: Home, usage: &str) {
    sql(&home, "shop", &format!("{OWN_PATH};\n{usage}"));
    home.step("save", "", &format!("{SAVE}databases = [\"postgres:///shop\"]"));
    home.exec(&[]).ok();
    home.step("prove", "", "env = { PGHOST = \"/srv/pg\" }");
    home.exec(&[]).ok();
    home.env.run(&["show", "--json"]).ok().stdout_has("3 tables with 3 rows, loaded");

    // As on a new server, whose image has made an empty one.
    sql(&home, "postgres", "drop database shop; create database shop owner app");
    home.step("restore", "", "env = { PGHOST = \"/srv/pg\" }\nexisting = \"keep\"");
    home.exec(&[]).ok();
    assert_eq!(sql(&home, "shop", "select plain(name) from people"), "ann");
    let public = "select count(*) from pg_database, aclexplode(datacl) where datname = 'shop' and grantee = 0 and privilege_type = 'CONNECT'";
    assert_eq!(sql(&home, "shop", public), "0");
    assert_eq!(
        sql(&home, "shop", "select 'apfel' < 'Zebra', datlocprovider from pg_database where datname = 'shop'"),
        "t|i"
    );
    assert_eq!(sql(&home, "postgres", "select datname from pg_database where datname like 'shop%'"), "shop");
    home.env.run(&["undo"]).ok();
    let empty = "select to_regclass('people') is null, pg_get_userbyid(datdba) from pg_database where datname = 'shop'";
    assert_eq!(sql(&home, "shop", empty), "t|app");
    home.sh(STOP_POSTGRES);
}

#[test]
fn sqlite_is_copied_although_somebody_writes_all_the_time() {
    let home = Home::new();
    home.sh("mkdir /srv/app; sqlite3 /srv/app/app.db 'pragma journal_mode = wal; create table t (n); insert into t values (zeroblob(30000000))'");
    let writer = "while [ -e /srv/write ]; do echo 'insert into t values (1);'; done | sqlite3 -cmd '.timeout 60000' /srv/app/app.db";
    home.sh(&format!(": > /srv/write; (setsid sh -c \"{writer}\" > /dev/null 2>&1 < /dev/null &)"));
    home.step("save", "", "create = true\ndatabases = [\"sqlite:///srv/app/app.db\"]");
    home.exec(&[]).ok();
    home.sh("rm /srv/write");
    home.step("prove", "", "");
    home.exec(&[]).ok();
    home.env.run(&["show", "--json"]).ok().stdout_has("1 tables with ");
}

#[test]
fn redis_and_sqlite_come_back_with_what_they_had() {
    keys_and_sqlite_come_back(&Home::new(), "redis");
}

#[test]
fn valkey_and_sqlite_come_back_with_what_they_had() {
    let home = Home::new();
    // Some packages of Valkey have no links with the names of Redis.
    home.sh("rm /usr/bin/redis-*");
    install_programs(home.lab.host("h1"), "databases", &["valkey-server", "valkey-cli", "valkey-check-rdb"]);
    keys_and_sqlite_come_back(&home, "valkey");
}

/// `server` is `redis` or `valkey`.
fn keys_and_sqlite_come_back(home: &Home, server: &str) {
    let port = runbook_tests::free_port(std::net::Ipv4Addr::LOCALHOST);
    // With an append-only file, a dump that is only put into the folder would be ignored.
    home.sh(&format!("mkdir /srv/redis; {server}-server --port {port} --bind 127.0.0.1 --dir /srv/redis --appendonly yes --requirepass geheim-geheim --daemonize yes --pidfile /srv/redis/pid"));
    let redis = |words: &str| {
        home.sh(&format!("for i in $(seq 100); do ! REDISCLI_AUTH=geheim-geheim {server}-cli -p {port} ping > /dev/null || break; sleep 0.1; done; REDISCLI_AUTH=geheim-geheim {server}-cli -p {port} {words}"))
    };
    redis("set house home");
    let sqlite = |sql: &str| home.sh(&format!("sqlite3 /srv/app/app.db \"{sql}\""));
    home.put("/srv/app/config", "x");
    sqlite("pragma journal_mode = wal; create table t (n); insert into t values (1)");
    home.sh("chown -R daemon /srv/app");
    // An open connection keeps the newest rows in the log beside the file.
    home.sh("(setsid sh -c '(echo \"insert into t values (2);\"; while [ ! -e /srv/end ]; do sleep 0.1; done) | sqlite3 /srv/app/app.db' > /dev/null 2>&1 < /dev/null &); until [ \"$(sqlite3 /srv/app/app.db 'select count(*) from t')\" = 2 ]; do sleep 0.1; done");

    let databases = format!(
        "databases = [\"redis://:{port}\", \"sqlite:///srv/app/app.db\"]\nenv = {{ REDISCLI_AUTH = \"geheim-geheim\" }}"
    );
    home.step("save", "", &format!("create = true\npaths = [\"/srv/app\"]\n{databases}"));
    home.exec(&[]).ok();
    home.sh(": > /srv/end");

    redis("set house burnt");
    redis("set new 1");
    home.sh("sleep 0.3");
    sqlite("delete from t; insert into t values (9)");
    home.step("prove", "", "env = { REDISCLI_AUTH = \"geheim-geheim\" }");
    home.exec(&[]).ok();
    home.env.run(&["show", "--json"]).ok().stdout_has("1 tables with 2 rows").stdout_has("1 keys read");

    let replace = "confirm = { text = \"Replace it?\", type = \"replace\" }";
    home.step("restore", replace, "env = { REDISCLI_AUTH = \"geheim-geheim\" }");
    home.exec(YES).ok();
    assert_eq!((redis("get house"), redis("dbsize")), ("home".to_owned(), "1".to_owned()));
    assert_eq!(sqlite("select group_concat(n) from t"), "1,2");
    assert_eq!(home.sh("stat -c %U /srv/app/app.db; cat /srv/app/config"), "daemon\nx");
    home.env.run(&["plan", "x.toml"]).ok().stdout_has("0 may change, 1 unchanged");

    // It's also there after a restart.
    redis("shutdown || :");
    home.sh(&format!("{server}-server --port {port} --bind 127.0.0.1 --dir /srv/redis --appendonly yes --requirepass geheim-geheim --daemonize yes --pidfile /srv/redis/pid"));
    assert_eq!(redis("get house"), "home");
    home.env.run(&["undo"]).ok();
    assert_eq!((redis("get house"), redis("dbsize")), ("burnt".to_owned(), "2".to_owned()));
    assert_eq!(sqlite("select group_concat(n) from t"), "9");

    // A server has data, too, if its keys are in another database than the first.
    redis("flushall");
    redis("-n 1 set session newer");
    home.step("restore", "", "existing = \"keep\"\nenv = { REDISCLI_AUTH = \"geheim-geheim\" }");
    home.exec(&[]).ok().stderr_has(&format!("kept redis://:{port}: it has data already"));
    assert_eq!((redis("-n 1 get session"), redis("dbsize")), ("newer".to_owned(), "0".to_owned()));
    redis("shutdown || :");
}

/// As Plex does: its index is sorted by a function that nobody else has.
pub(crate) const OWN_ORDER: &str = r#"mkdir /srv/plex; python3 -c '
import sqlite3
library = sqlite3.connect("/srv/plex/library.db")
library.create_collation("icu_root", lambda a, b: (a > b) - (a < b))
library.executescript("create table titles (title text); create index sorted on titles (title collate icu_root)")
library.executescript("insert into titles values (1), (2)")
'"#;

#[test]
fn a_database_that_only_its_own_program_can_check_comes_back() {
    let home = Home::new();
    home.sh(OWN_ORDER);
    // These names differ only in letters beyond ASCII.
    home.sh(
        "cd /srv/plex; for name in ä ö; do sqlite3 $name.db \"create table t as select '$name'\"; done; chown daemon *",
    );
    let databases = ["library", "ä", "ö"].map(|name| format!("sqlite:///srv/plex/{name}.db"));
    home.step("save", "", &format!("create = true\ndatabases = {databases:?}"));
    home.exec(&[]).ok();
    home.step("prove", "", "");
    home.exec(&[]).ok();
    home.env.run(&["show", "--json"]).ok().stdout_has("1 tables with 2 rows");
    home.sh("rm -r /srv/plex");
    home.step("restore", "", "existing = \"keep\"");
    home.exec(&[]).ok();
    assert_eq!(home.sh("sqlite3 /srv/plex/library.db 'select group_concat(title) from titles not indexed'"), "1,2");
    assert_eq!(
        home.sh("cd /srv/plex; stat -c %U .; for name in ä ö; do sqlite3 $name.db 'select * from t'; done"),
        "daemon\nä\nö"
    );
}

#[test]
fn mariadb_comes_back_with_its_routines() {
    let home = Home::new();
    home.sh("install -d -o mysql /srv/my /run/mysqld; mariadb-install-db --user=mysql --datadir=/srv/my/data --auth-root-authentication-method=normal > /dev/null 2>&1");
    start_sql_server(&home, "mariadbd --no-defaults --socket=/run/mysqld/mysqld.sock", "mariadb");
    wiki_comes_back(&home, "mariadb", "password('random')");
}

#[test]
fn mysql_comes_back_with_its_routines() {
    let home = Home::new();
    home.sh("rm -r /usr/bin/mariadb* /etc/mysql");
    install_programs(home.lab.host("h1"), "databases", &["mysqld", "mysql", "mysqldump"]);
    home.sh("install -d -o mysql /srv/my; mysqld --initialize-insecure --user=mysql --datadir=/srv/my/data");
    start_sql_server(&home, "mysqld --mysqlx=off --max-allowed-packet=16M", "mysql");
    wiki_comes_back(&home, "mysql", "'random'");
}

fn start_sql_server(home: &Home, server: &str, client: &str) {
    home.sh(&format!(
        "(setsid {server} --user=mysql --datadir=/srv/my/data --skip-networking > /dev/null 2>&1 < /dev/null &)
         for i in $(seq 600); do ! {client} -u root -e 'select 1' > /dev/null 2>&1 || break; sleep 0.2; done"
    ));
}

/// `client` is `mariadb` or `mysql`, and `random_password` is the password `random` as `set password` takes it there.
fn wiki_comes_back(home: &Home, client: &str, random_password: &str) {
    let sql = |text: &str| home.sh(&format!("{client} -u root -NB <<'E'\n{text}\nE"));
    sql(
        "create database wiki; use wiki; create table page (id int primary key); insert into page values (1), (2); create procedure two() select 2;",
    );
    // Twice as long as text, it's longer than what the server takes.
    sql("use wiki; create table files (data longblob); insert into files values (repeat('x', 9000000));");
    home.step("save", "", &format!("create = true\ndatabases = [\"{client}:///wiki\"]"));
    home.exec(&[]).ok();
    home.step("prove", "", "");
    home.exec(&[]).ok();
    home.env.run(&["show", "--json"]).ok().stdout_has("2 tables with 3 rows, loaded");

    sql("use wiki; insert into page values (3); drop procedure two; delete from files;");
    home.step("restore", "confirm = { text = \"Replace it?\", type = \"replace\" }", "");
    home.exec(YES).ok();
    assert_eq!(
        sql("use wiki; select count(*) from page; call two(); select length(data) from files;"),
        "2\n2\n9000000"
    );
    assert_eq!(sql("select @@global.max_allowed_packet"), "16777216");
    home.env.run(&["undo"]).ok();
    assert_eq!(sql("select count(*) from wiki.page; show databases like '%trial%';"), "3");

    // Nobody knows root's password, as with MYSQL_RANDOM_ROOT_PASSWORD: the user of the database does it.
    sql(&format!(
        "create user ann@localhost identified by 'annas-own'; grant all on wiki.* to ann@localhost; set password = {random_password};"
    ));
    let ann = |text: &str| home.sh(&format!("MYSQL_PWD=annas-own {client} -u ann -NB wiki <<'E'\n{text}\nE"));
    let env = "env = { MYSQL_RANDOM_ROOT_PASSWORD = \"1\", MYSQL_USER = \"ann\", MYSQL_PASSWORD = \"annas-own\" }\n";
    home.step("save", "", &format!("{env}databases = [\"{client}:///wiki\"]"));
    home.exec(&[]).ok();
    home.step("prove", "", env);
    home.exec(&[]).ok();
    home.env.run(&["show", "--json"]).ok().stdout_has("2 tables with 3 rows, loaded");
    ann("delete from page");
    home.step("restore", "confirm = { text = \"Replace it?\", type = \"replace\" }", env);
    home.exec(YES).ok();
    assert_eq!(ann("select count(*) from page"), "3");
    home.sh(&format!("{client} -u root -prandom -e shutdown"));
}
