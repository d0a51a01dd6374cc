//! An author and a friend with separate homes, a real git server, a web server with TLS, and a real registry.

use std::net::{Ipv4Addr, TcpStream};
use std::process::Command;
use std::time::Duration;

use runbook_tests::{Outcome, Registry, Running, TestEnv, component, free_port, wait_until};

/// `PORT`: serves the folder `site` with TLS. `/huge.pack` only claims its size.
const WEB_SERVER: &str = "import functools, http.server as h, ssl, sys
class Site(h.SimpleHTTPRequestHandler):
    def do_GET(self):
        if self.path != '/huge.pack': return super().do_GET()
        self.send_response(200); self.send_header('Content-Length', str(1 << 40)); self.end_headers()
server = h.ThreadingHTTPServer(('127.0.0.1', int(sys.argv[1])), functools.partial(Site, directory='site'))
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER); tls.load_cert_chain('site.pem', 'site.key')
server.socket = tls.wrap_socket(server.socket, server_side=True); server.serve_forever()";

const SET_UP: &str = "mkdir -p way site git pack/books ../home/.ssh
for key in ../home/.ssh/id_ed25519 mallory; do ssh-keygen -q -t ed25519 -N '' -f $key; done
new='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2'
$new -subj /CN=home -keyout ca.key -out ca.pem
$new -subj /CN=site -keyout site.key -out site.pem -CA ca.pem -CAkey ca.key \
  -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE
git config --global user.name bob; git config --global user.email bob@home.example
for name in wiki index; do git init -q --bare -b main git/$name.git; done";

const RECOVERY: &str = r#"schema = 1
name = "wiki-back"
description = "The wiki comes back"

[plugins]
hostile = "../hostile.wasm"

[hosts.here]
transport = "local"

[[step]]
id = "page"
uses = "core/script"
on = "here"
with.script = "echo edition-VERSION > $HOME/page"
with.unless = "grep -qx edition-VERSION $HOME/page"

[[step]]
id = "reach"
uses = "hostile/reach"
on = "here"
with = { how = "list through a link", inside = "INSIDE", outside = "/nowhere" }
"#;

struct Author {
    env: TestEnv,
    /// The addresses of the git server and the web server.
    git: String,
    web: String,
    fingerprint: String,
    servers: [Running; 2],
}

fn sh(env: &TestEnv, script: &str) -> String {
    env.other(&["sh", "-ec", script]).ok().stdout.trim().to_owned()
}

/// Runs `runbook pack` with the words of a line.
fn pack(env: &TestEnv, line: &str) -> Outcome {
    env.run(&Vec::from_iter(["pack"].into_iter().chain(line.split_whitespace())))
}

impl Author {
    fn new() -> Self {
        let env = TestEnv::new();
        sh(&env, SET_UP);
        let serve = |program: &str, arguments: &dyn Fn(u16) -> Vec<String>| {
            let port = free_port(Ipv4Addr::LOCALHOST);
            let server = Running::start(Command::new(program).args(arguments(port)).current_dir(env.work()));
            let answers = || TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok();
            wait_until(program, Duration::from_secs(60), answers);
            (port, server)
        };
        let daemon = "--listen=127.0.0.1 --export-all --enable=receive-pack --base-path=git --port=";
        let (git, git_server) = serve(&format!("{}/git-daemon", sh(&env, "git --exec-path")), &|port| {
            format!("{daemon}{port}").split(' ').map(str::to_owned).collect()
        });
        let (web, web_server) = serve("python3", &|port| vec!["-c".into(), WEB_SERVER.into(), port.to_string()]);
        let (git, web) = (format!("git://127.0.0.1:{git}"), format!("https://127.0.0.1:{web}"));
        env.write("pack/README.md", "Brings the wiki back.\n\u{1b}[2J");
        sh(
            &env,
            &format!("cd pack; git init -qb main; git add .; git commit -qm one; git remote add origin {git}/wiki.git"),
        );
        let fingerprint = sh(&env, "ssh-keygen -lf ../home/.ssh/id_ed25519.pub | cut -d ' ' -f 2");
        Self { env, git, web, fingerprint, servers: [git_server, web_server] }
    }

    fn recovery(&self, version: &str) -> String {
        RECOVERY.replace("VERSION", version).replace("INSIDE", &self.env.work().to_string_lossy())
    }

    /// Writes a version's sources. From version 2 on, the plugin asks for another command.
    fn write(&self, version: &str) {
        let mut plugin = std::fs::read(component("hostile")).expect("it was built");
        let (old, new) = (br#"["echo","*"]"#, br#"["ls","-l*"]"#);
        let places = Vec::from_iter((0..plugin.len()).filter(|at| version >= "2" && plugin[*at..].starts_with(old)));
        for at in places {
            plugin[at..at + new.len()].copy_from_slice(new);
        }
        self.env.write("pack/hostile.wasm", plugin);
        self.env.write("pack/books/wiki-back.toml", self.recovery(version));
        let lists = "plugins = [\"hostile.wasm\"]\nrunbooks = [\"books\"]\ndocs = [\"README.md\"]";
        let head = format!("schema = 1\nname = \"bob/wiki\"\nversion = \"{version}\"\nsummary = \"A wiki\"");
        self.env.write("pack/pack.toml", format!("{head}\n{lists}\n"));
    }

    fn publish(&self, version: &str, more: &str) -> Outcome {
        self.write(version);
        pack(&self.env, &format!("publish pack {more}"))
    }

    /// Returns a friend whose computer trusts the web server's certificate.
    fn friend(&self) -> TestEnv {
        TestEnv::new().var("SSL_CERT_FILE", &self.env.work().join("ca.pem").to_string_lossy())
    }

    fn install(&self, friend: &TestEnv, source: &str) -> Outcome {
        pack(friend, &format!("install {source} --trust {}", self.fingerprint))
    }
}

fn installed(friend: &TestEnv) -> String {
    Vec::from_iter(pack(friend, "list").ok().stdout.lines().filter_map(|line| line.split("  ").next())).join(", ")
}

#[test]
fn from_publishing_to_withdrawing() {
    let (bob, registry) = (Author::new(), Registry::start());
    let (ann, wiki) = (bob.friend(), format!("{}/wiki.git", bob.git));
    bob.publish("1.0.0", "").ok().stdout_has(&bob.fingerprint).stdout_has(&format!("install git+{wiki}#"));
    assert_eq!(sh(&bob.env, "git -C git/wiki.git show-ref | cut -d ' ' -f 2"), "refs/tags/pack/bob-wiki/1.0.0");
    pack(&bob.env, &format!("index build site {wiki}")).ok();

    pack(&ann, "search wiki").code(2);
    pack(&ann, &format!("index add {} --name club", bob.web)).ok();
    pack(&ann, "search WIKI reach").ok().stdout_has("bob/wiki 1.0.0  A wiki");
    assert_eq!(pack(&ann, "search mail").ok().stdout, "");
    let shown = pack(&ann, "show wiki").ok().nowhere("\u{1b}").stdout_has("Brings the wiki back.");
    shown.stdout_has("echo edition-1.0.0").stdout_has("hostile: no results").stdout_has("an unknown key");
    pack(&ann, "install bob/wiki --yes").code(4).stderr_has(&bob.fingerprint);
    assert_eq!(installed(&ann), "");

    // Two commands, and no editor.
    let answers = [("[y/n] ", "y")];
    ann.at_a_terminal(&["pack", "install", "bob/wiki"], &answers).ok().stdout_has("echo edition-1.0.0");
    ann.run(&["exec", "wiki-back.toml"]).ok();
    assert_eq!(sh(&ann, "cat ~/page"), "edition-1.0.0");
    pack(&ann, "outdated").ok().stdout_has("up to date");

    let place = format!("{}/bob/wiki", registry.endpoint());
    bob.publish("2.0.0", &format!("--to {place}")).ok();
    pack(&bob.env, &format!("index build site {place}")).ok().stdout_has("2 versions");
    pack(&ann, "outdated").code(10).stdout_has("2.0.0 is out");
    let asked = pack(&ann, "upgrade").code(2).stdout_has("+ hostile/reach: ssh.observe ls -l*");
    asked.stdout_has("+with.script = \"echo edition-2.0.0");
    assert_eq!(installed(&ann), "bob/wiki 1.0.0");
    pack(&ann, "upgrade --yes").ok();
    ann.run(&["exec", "wiki-back.toml"]).ok();
    assert_eq!(sh(&ann, "cat ~/page"), "edition-2.0.0");

    // A new computer has only the files.
    let new = bob.friend();
    sh(&new, &format!("cp -r {}/* .", ann.work().display()));
    new.run(&["exec", "wiki-back.toml"]).code(4).stderr_has("runbook pack install runbook.lock");
    bob.install(&new, "").ok().stdout_has(&place);
    sh(&new, "truncate -s 100 ../xdg/data/runbook/packs/bob/wiki/*/*.pack");
    bob.install(&new, "").ok().stdout_has(&place);
    new.run(&["exec", "wiki-back.toml"]).ok();
    sh(&new, "sed -i 's,^source = .*,source = \"./gone.pack\",' runbook.lock");
    bob.install(&new, "").code(4).stderr_has("gone.pack, which is missing");

    sh(&bob.env, "cp site/index.json before.json");
    bob.env.run(&["pack", "index", "withdraw", "site", "bob/wiki:2.0.0", "--because", "it loses pages"]).ok();
    let warns = || assert!(ann.run(&["ready", "wiki-back.toml"]).stdout.contains("it loses pages"));
    warns();
    sh(&bob.env, "cp before.json site/index.json");
    warns();
    pack(&ann, "install bob/wiki:2.0.0").code(4).stderr_has("withdrawn");
    let copy = |env: &TestEnv| {
        sh(env, "mkdir later");
        Outcome::of(env.command(&["new", "--from", "bob/wiki", "--yes"]).current_dir(env.work().join("later")))
    };
    copy(&ann).ok();
    sh(&ann, "grep edition-1.0.0 later/wiki-back.toml; rm -r later");
    pack(&new, &format!("index add {} --name club", bob.web)).ok();
    bob.env.run(&["pack", "index", "withdraw", "site", "bob/wiki:2.0.0", "--because", "it loses pages"]).ok();
    pack(&new, "outdated").code(10);
    copy(&new).stderr_has("it loses pages");
    pack(&ann, "remove wiki").code(4).stderr_has("wiki-back.toml needs");

    drop((bob.servers, registry));
    ann.run(&["exec", "wiki-back.toml"]).ok();
    warns();
    pack(&ann, "outdated").code(10).stdout_has("not known");
    pack(&ann, "remove wiki --force").ok();
    pack(&ann, "index remove club").ok();
    assert_eq!((installed(&ann), pack(&ann, "index list").ok().stdout), (String::new(), String::new()));
}

#[test]
fn each_kind_of_source_gives_the_same_pack_and_upgrades_a_runbook_of_ones_own() {
    let (bob, registry) = (Author::new(), Registry::start());
    let (wiki, place) = (format!("{}/wiki.git", bob.git), format!("{}/bob/wiki", registry.endpoint()));
    let targets = ["", "--to site", &format!("--to {place}")];
    for target in targets {
        bob.publish("1.0.0", target).ok();
        bob.publish("1.0.0", target).ok().stdout_has("was there already");
    }
    let push = format!(
        "cd site; git init -qb main; git add .; git commit -qm one; git tag v1.0.0; git push -q --tags {}/index.git main",
        bob.git
    );
    sh(&bob.env, &push);
    let (file, index) = ("bob-wiki-1.0.0.pack", format!("{}/index.git", bob.git));
    let (site, own) = (bob.env.work().join("site").display().to_string(), bob.env.work().join("site").join(file));
    for (index, source) in [
        ("", format!("{wiki}#v1.0.0")),
        ("", format!("{wiki}#bob-wiki")),
        ("", index.clone()),
        ("", format!("{}/{file}", bob.web)),
        ("", format!("{site}/{file}")),
        ("", place.clone()),
        (&index, "wiki".to_owned()),
        (&site, "bob/wiki:1.0.0".to_owned()),
    ] {
        let ann = bob.friend();
        if !index.is_empty() {
            pack(&ann, &format!("index add {index}")).ok();
        }
        bob.install(&ann, &source).ok().stdout_has("runbook new --from bob/wiki/wiki-back");
        sh(&ann, &format!("cmp {} ../xdg/data/runbook/packs/bob/wiki/1.0.0/*.pack", own.display()));
    }

    let ann = bob.friend();
    pack(&ann, &format!("trust {}/.ssh/id_ed25519.pub --name bob", bob.env.home().display())).ok();
    pack(&ann, &format!("pull {wiki}")).ok();
    let text = bob.recovery("mine").replace("[plugins]", "[packs]").replace("../hostile.wasm", "bob/wiki:1.0.0");
    ann.write("mine.toml", text);
    ann.grant("mine.toml");
    bob.publish("2.0.0", "").ok();
    bob.publish("3.0.0-rc.1", "").ok();
    pack(&ann, "upgrade wiki --yes").ok().stdout_has("mine.toml uses 2.0.0 now");
    ann.run(&["exec", "mine.toml"]).ok();

    bob.write("1.0.0");
    bob.env.write("pack/README.md", "Another text.");
    for target in targets {
        pack(&bob.env, &format!("publish pack {target}")).code(4).stderr_has("raise the version");
    }
}

#[test]
fn tampering_and_hostile_archives_are_refused() {
    let bob = Author::new();
    let (ann, wiki) = (bob.friend(), format!("{}/wiki.git", bob.git));
    for (version, target) in [("1.0.0", ""), ("1.1.0", ""), ("1.0.0", "--to site"), ("1.1.0", "--to site")] {
        bob.publish(version, target).ok();
    }
    bob.publish("1.2.0", "--to evil --key mallory").ok();
    pack(&ann, &format!("index add {} --name club", bob.web)).ok();
    sh(&bob.env, "cp -r site good");
    let tags = "git -C git/wiki.git tag -f pack/bob-wiki";
    let archive = |options: &str| format!("tar --format=ustar -cPf site/x.pack {options}");
    let download = format!("{}/x.pack", bob.web);
    for (tamper, source, says) in [
        ("cp site/*1.0.0.pack site/bob-wiki-1.1.0.pack", "wiki", "the index or the pack was altered"),
        ("sed -i s/wiki-1.1.0/wiki-1.0.0/ site/index.json", "wiki", "the index or the pack was altered"),
        ("sed -i s/edition-1/edition-9/ site/*.pack", "wiki", "damaged or altered"),
        ("cp evil/* site", "wiki", "isn't the key you named"),
        (&format!("{tags}/1.3.0 pack/bob-wiki/1.0.0"), &wiki, "the tag was moved"),
        (&archive("--transform s,.*,../../x, ca.pem"), &download, "no part of an OCI layout"),
        (&format!("ln -s /etc/passwd index.json; {}", archive("index.json")), &download, "no plain file"),
        (&format!("rm index.json; truncate -s 9M index.json; {}", archive("index.json")), &download, "larger than"),
        ("true", &format!("{}/huge.pack", bob.web), "longer than"),
    ] {
        sh(&bob.env, &format!("cp good/* site; {tamper}"));
        bob.install(&ann, source).code(4).stderr_has(says);
        assert_eq!(
            (installed(&ann), sh(&ann, "find .. -name allowed_signers -o -name x")),
            Default::default(),
            "{tamper}"
        );
    }
    for (tamper, says) in [
        ("sed -i 's,\"bob-wiki-1.0,\"../bob-wiki-1.0,' site/index.json", "leads out of the index"),
        ("sed -i 's,\"bob-wiki-1.0,\"git+file:///bob-wiki-1.0,' site/index.json", "leads out of the index"),
        ("truncate -s 9M site/index.json", "longer than"),
    ] {
        sh(&bob.env, &format!("cp good/* site; {tamper}"));
        pack(&bob.friend(), &format!("index add {}", bob.web)).code(1).stderr_has(says);
    }
    pack(&TestEnv::new(), &format!("install {download}")).code(1).stderr_has("--ca FILE");

    // Once a version is installed, neither another trusted key nor an older version can take its place.
    sh(&bob.env, "git -C git/wiki.git tag -d pack/bob-wiki/1.3.0");
    bob.install(&ann, &format!("{wiki} --new wiki-back --yes")).ok();
    pack(&ann, &format!("trust {}/mallory.pub", bob.env.work().display())).ok();
    sh(&bob.env, "cp evil/* site; git -C git/wiki.git tag -d pack/bob-wiki/1.1.0");
    pack(&ann, "upgrade --yes").code(4).stderr_has("isn't signed by");
    bob.install(&ann, &wiki).code(4).stderr_has("--allow-older");

    // The author replaces a version.
    bob.env.write("pack/README.md", "Another text.");
    bob.publish("1.1.0", "").ok();
    bob.install(&ann, &wiki).code(4).stderr_has("differs from the installed pack");
    pack(&ann, "remove wiki --force").ok();
    bob.install(&ann, "").code(4).stderr_has("but runbook.lock has");
    assert_eq!(installed(&ann), "");
}

#[test]
fn a_server_may_show_the_certificate_that_is_named_as_the_authority() {
    for (address, authority, is_trusted) in
        [("127.0.0.1", "site", true), ("127.0.0.2", "site", false), ("127.0.0.1", "ca", false)]
    {
        let (env, port) = (TestEnv::new(), free_port(Ipv4Addr::LOCALHOST));
        sh(
            &env,
            &format!(
                "{SET_UP}\n$new -subj /CN=home -keyout site.key -out site.pem -addext subjectAltName=IP:{address}"
            ),
        );
        env.write("site/index.json", r#"{"schema": 1, "packs": []}"#);
        let _server =
            Running::start(Command::new("python3").args(["-c", WEB_SERVER, &port.to_string()]).current_dir(env.work()));
        wait_until("it listens", Duration::from_secs(60), || TcpStream::connect(("127.0.0.1", port)).is_ok());
        let out = pack(&env, &format!("index add https://127.0.0.1:{port} --name club --ca {authority}.pem"));
        assert_eq!(out.code == Some(0), is_trusted, "{out}");
    }
}
