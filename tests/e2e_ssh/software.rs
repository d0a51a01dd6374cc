//! Software from elsewhere, on a machine with its real programs: newest versions of apt, package files, pip, downloads.

use runbook_tests::{LOGIN_FREE, Renderer, SshLab, System, TestEnv};

use crate::support::{h1_on_lan, serve};

/// A repository of Debian packages, and nothing else that apt knows; a wheel for pip.
const MADE: &str = r#"
deb() {
  mkdir -p "/srv/build/$1-$2/DEBIAN" "/srv/build/$1-$2/usr/share/$1"
  echo "$2" > "/srv/build/$1-$2/usr/share/$1/version"
  printf 'Package: %s\nVersion: %s\nArchitecture: all\nMaintainer: x <x@x>\nDescription: x\n' "$1" "$2" > "/srv/build/$1-$2/DEBIAN/control"
  dpkg-deb --root-owner-group -b "/srv/build/$1-$2" "$3" > /dev/null
}
list() {
  for file in /srv/repo/*.deb; do
    dpkg-deb -f "$file"
    printf 'Filename: ./%s\nSize: %s\nSHA256: %s\n\n' "${file##*/}" "$(stat -c %s "$file")" "$(sha256sum "$file" | cut -c-64)"
  done > /srv/repo/Packages
}
mkdir -p /srv/repo /srv/wheels /etc/apt/sources.list.d
case $1 in
first)
  rm -rf /etc/apt/sources.list /etc/apt/sources.list.d/* /var/lib/apt/lists/*
  echo 'deb [trusted=yes] file:/srv/repo ./' > /etc/apt/sources.list
  deb runbook-tool 1.0 /srv/repo/tool_1.0.deb
  deb runbook-file 2.0 /srv/file.deb
  cd /srv/wheels && mkdir greeter greeter-1.5.dist-info && echo 'WORD = "hello"' > greeter/__init__.py
  printf 'Metadata-Version: 2.1\nName: greeter\nVersion: 1.5\n' > greeter-1.5.dist-info/METADATA
  printf 'Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n' > greeter-1.5.dist-info/WHEEL
  printf 'greeter/__init__.py,,\ngreeter-1.5.dist-info/METADATA,,\ngreeter-1.5.dist-info/WHEEL,,\ngreeter-1.5.dist-info/RECORD,,\n' > greeter-1.5.dist-info/RECORD
  /usr/bin/python3 -m zipfile -c greeter-1.5-py3-none-any.whl greeter greeter-1.5.dist-info
  mkdir -p /srv/backups && touch -d '2 days ago' /srv/backups/a.tar && touch /srv/backups/b.tar
  ;;
second) deb runbook-tool 1.1 /srv/repo/tool_1.1.deb ;;
esac
list
"#;

const STEPS: &str = r#"
[[step]]
id = "newest"
uses = "core/package"
on = "h1"
with = { names = ["runbook-tool"], state = "latest" }

[[step]]
id = "file"
uses = "system/package-file"
on = "h1"
with = { path = "/srv/file.deb" }

[[step]]
id = "python"
uses = "system/pip"
on = "h1"
with = { names = ["greeter>=1.5"], venv = "/srv/venv", options = ["--no-index", "--find-links=/srv/wheels"] }

[[step]]
id = "listed"
uses = "core/download"
on = "h1"
with = { url = "URL/tool", path = "/srv/tool", sha256 = "URL/SHA256SUMS" }

[[step]]
id = "followed"
uses = "core/download"
on = "h1"
with = { url = "URL/tool", path = "/srv/followed", follow = true }

[[step]]
id = "found"
uses = "core/find"
on = "h1"
with = { path = "/srv/backups", names = ["*.tar", "*.zip"], newer_than = "3d" }

[[step]]
id = "seen"
uses = "core/look"
on = "h1"
with = { paths = ["/srv/tool"], content = true, users = ["root", "nobody-here"], groups = ["sudo"] }

[[step]]
id = "told"
uses = "core/ini"
on = "h1"
[step.with]
path = "/srv/told.ini"
section = "found"
option = "newest"
value = "{{ steps.found.outputs.newest }} {{ steps.found.outputs.paths | length }} {{ steps.seen.outputs.users.root.home }} {{ steps.seen.outputs.users['nobody-here'].exists }} {{ steps.seen.outputs.paths['/srv/tool'].content | trim }}"
create = true

[[step]]
id = "clean"
uses = "system/clean"
on = "h1"
with = { packages = false }
"#;

#[test]
fn software_is_brought_and_kept_new() {
    let (lab, env) = (SshLab::start_with(1, System::Debian12), TestEnv::new());
    let host = lab.host("h1");
    let make = |which: &str| {
        let made = host.run(&["sh", "-ec", MADE, "made", which]);
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    };
    make("first");
    let web = env.dir().join("web");
    let publish = |text: &str| {
        let text = format!("mkdir -p $0 && cd $0 && echo {text} > tool && sha256sum tool > SHA256SUMS");
        env.other(&["sh", "-ec", &text, &web.display().to_string()]).ok();
    };
    publish("one");
    let steps = STEPS.replace("URL", &serve(&web));
    let inventory = lab.inventory(LOGIN_FREE, "become = { method = \"sudo\" }");
    env.write("x.toml", format!("schema = 1\nname = \"x\"\n{inventory}\n{steps}"));
    let said = |argv: &[&str]| String::from_utf8_lossy(&host.run(argv).stdout).trim().to_owned();
    let version = |name: &str| said(&["dpkg-query", "-W", "-f", "${Version}", name]);

    env.run(&["plan", "x.toml"]).ok();
    env.run(&["exec", "x.toml"]).ok();
    assert_eq!((version("runbook-tool"), version("runbook-file")), ("1.0".to_owned(), "2.0".to_owned()));
    assert_eq!(said(&["/srv/venv/bin/python3", "-c", "import greeter; print(greeter.WORD)"]), "hello");
    assert_eq!(said(&["cat", "/srv/told.ini"]), "[found]\nnewest = /srv/backups/b.tar 2 /root false one");
    env.run(&["exec", "x.toml"]).ok().stdout_has(" 0 changed,");

    // A new version of everything that moves.
    make("second");
    publish("two");
    host.run(&["touch", "-d", "2 hours ago", "/var/lib/apt/lists.runbook-fetched"]);
    env.run(&["exec", "x.toml"]).ok();
    assert_eq!(version("runbook-tool"), "1.1");
    assert_eq!(said(&["cat", "/srv/tool", "/srv/followed"]), "two\ntwo");
    env.run(&["exec", "x.toml"]).ok().stdout_has(" 0 changed,");

    // apt knows only one of them.
    let gone = "with = { names = [\"runbook-tool\", \"no-such-package\"], state = \"absent\" }";
    let gone = format!("[[step]]\nid = \"gone\"\nuses = \"core/package\"\non = \"h1\"\n{gone}\n");
    env.write("y.toml", format!("schema = 1\nname = \"y\"\n{inventory}\n{gone}"));
    env.run(&["exec", "y.toml"]).ok();
    assert_eq!(version("runbook-tool"), "");
    env.run(&["undo"]).ok();
    assert_eq!(version("runbook-tool"), "1.1");
}

/// PostgreSQL and MariaDB, in folders of their own.
const SERVERS: &str = r#"
mkdir -p /run/postgresql /run/mysqld /srv/pg /srv/maria
chown postgres /run/postgresql /srv/pg
chown mysql /run/mysqld /srv/maria
for bin in /usr/lib/postgresql/*/bin; do :; done
su -s /bin/sh postgres -c "$bin/initdb -D /srv/pg --auth-local=peer --auth-host=scram-sha-256" > /dev/null
su -s /bin/sh postgres -c "$bin/pg_ctl -D /srv/pg -l /srv/pg/log -w start" > /dev/null
mariadb-install-db --user=mysql --datadir=/srv/maria > /dev/null 2>&1
mariadbd --no-defaults --user=mysql --datadir=/srv/maria --socket=/run/mysqld/mysqld.sock --bind-address=127.0.0.1 > /srv/maria.log 2>&1 &
for _ in $(seq 150); do ! mariadb -e 'SELECT 1' > /dev/null 2>&1 || exit 0; sleep 0.2; done
exit 1
"#;

#[test]
fn databases_get_their_users() {
    let (lab, env) = (SshLab::start_on_lan_as(1, Renderer::Netplan, &System::Debian12.into()), TestEnv::new());
    let host = lab.host("h1");
    let started = host.run(&["sh", "-ec", SERVERS]);
    assert!(started.status.success(), "{}", String::from_utf8_lossy(&started.stderr));
    let step = |engine: &str| {
        let with = "name = \"next-cloud\", user = \"cloud\", password = \"{{ inputs.password }}\"";
        format!(
            "[[step]]\nid = \"{engine}\"\nuses = \"system/database\"\non = \"h1\"\nwith = {{ engine = \"{engine}\", {with} }}\n"
        )
    };
    env.write(
        "x.toml",
        format!(
            "schema = 1\nname = \"x\"\n[inputs.password]\ntype = \"secret\"\nfrom = {{ env = \"PASSWORD\" }}\n{}{}{}",
            h1_on_lan(&lab),
            step("postgresql"),
            step("mariadb")
        ),
    );
    let opens = |password: &str| {
        let postgres = "PGPASSWORD=$0 psql -h 127.0.0.1 -U cloud -d next-cloud -tAc 'CREATE TABLE IF NOT EXISTS a (b int); SELECT 7'";
        let maria = "MYSQL_PWD=$0 mariadb --no-defaults -u cloud next-cloud -Ne 'CREATE TABLE IF NOT EXISTS a (b int); SELECT 7'";
        [postgres, maria]
            .map(|text| String::from_utf8_lossy(&host.run(&["sh", "-c", text, password]).stdout).contains('7'))
    };
    let (first, second) = ("it's a \\ pass\"word", "another one of mine");
    let env = env.var("PASSWORD", first);
    env.run(&["exec", "x.toml"]).ok().nowhere(first);
    assert_eq!(opens(first), [true, true]);
    env.run(&["exec", "x.toml"]).ok().stdout_has(" 0 changed,");
    let env = env.var("PASSWORD", second);
    env.run(&["exec", "x.toml"]).ok().stdout_has(" 2 changed,");
    assert_eq!((opens(first), opens(second)), ([false, false], [true, true]));
}
