//! Recoveries in packs: packed by an author, and listed, reviewed, copied, run and updated by a friend.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use runbook_tests::{Outcome, TestEnv, component};

const WIKI: &str = r#"schema = 1
name = "wiki-back"
description = "The wiki comes back"
inventory = "hosts.toml"

[inputs]
title = "Wiki"

[inputs.greeting]
type = "string"
from = { command = ["echo", "hello"] }

[[step]]
id = "page"
include = "parts/page.toml"
on = "wiki"
with.title = "{{ inputs.title }} {{ inputs.greeting }}"

[[step]]
id = "start"
uses = "core/script"
on = "wiki"
with = { script = { file = "start.sh" }, cwd = "OUT", privileged = false, harmless = true }
"#;

const PAGE: &str = r#"schema = 1
name = "page"

[inputs]
title = ""

[[step]]
id = "page"
uses = "core/file"
with = { path = "OUT/page", template = "page.j2", vars = { title = "{{ inputs.title }}" } }
"#;

const HOSTS: &str = "[hosts.me]\ntransport = \"local\"\nlabels = [\"wiki\"]\n";

/// An author and a friend who trusts the author's key, each with their own home.
struct Pair {
    author: TestEnv,
    friend: TestEnv,
}

impl Pair {
    fn new() -> Self {
        let (author, friend) = (TestEnv::new(), TestEnv::new());
        author.other(&["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "", "-f", ".key"]).ok();
        let settings = friend.xdg().join("config/runbook");
        std::fs::create_dir_all(&settings).expect("our own folder");
        let line = format!("bob namespaces=\"runbook-pack\" {}", read(&author, ".key.pub"));
        std::fs::write(settings.join("allowed_signers"), line).expect("our own folder");
        Self { author, friend }
    }

    /// The author has a recovery with an include, a template and a script, which writes into the friend's home.
    fn with_wiki() -> Self {
        let pair = Self::new();
        pair.write("wiki-back.toml", WIKI);
        pair.write("parts/page.toml", PAGE);
        pair.write("parts/page.j2", "# {{ title }}\n");
        pair.write("start.sh", "#!/bin/sh\necho one > started\n");
        pair.write("hosts.toml", "[hosts.private]\naddress = \"bobs-nas.invalid\"\nlabels = [\"wiki\"]\n");
        pair
    }

    fn write(&self, path: &str, text: &str) {
        self.author.write(path, text.replace("OUT", &self.friend.home().to_string_lossy()));
    }

    fn build(&self, version: &str, more: &str) -> Outcome {
        let source = format!("name = \"bob/wiki\"\nversion = \"{version}\"\nsummary = \"Wiki\"\nrunbooks = [\".\"]");
        self.author.write("pack.toml", format!("schema = 1\n{source}\n{more}\n"));
        self.author.run(&["pack", "build"])
    }

    /// Builds and signs a version, and installs it at the friend's.
    fn share(&self, version: &str, more: &str) -> Outcome {
        self.build(version, more).ok();
        let pack = self.author.work().join(format!("bob-wiki-{version}.pack")).display().to_string();
        self.author.run(&["pack", "sign", &pack, "--key", ".key"]).ok();
        self.friend.run(&["pack", "verify", &pack, "--keep"]).ok()
    }
}

fn read(env: &TestEnv, path: impl AsRef<Path>) -> String {
    std::fs::read_to_string(env.work().join(path)).expect("it was written")
}

/// Returns the paths and texts below a folder, without the bases, and the lines that record a copy's origin.
fn texts(folder: &Path) -> Vec<(String, String)> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder).expect("a folder").flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        if name == "runbook.bases" {
            continue;
        }
        if entry.path().is_dir() {
            found.extend(texts(&entry.path()).into_iter().map(|(path, text)| (format!("{name}/{path}"), text)));
        } else {
            let text = std::fs::read_to_string(entry.path()).expect("a text");
            found.push((name, text.split_inclusive('\n').filter(|it| !it.starts_with("# runbook: copy")).collect()));
        }
    }
    found.sort();
    found
}

fn is_executable(path: &Path) -> bool {
    path.metadata().expect("it was written").permissions().mode() & 0o100 != 0
}

/// Nothing is planned or run here: the recoveries have example addresses.
#[test]
fn all_shipped_recoveries_can_be_shared() {
    let pair = Pair::new();
    let Pair { author, friend } = &pair;
    let listed = author.run(&["new"]).ok().stdout;
    let mut names: Vec<&str> = listed.lines().filter_map(|line| line.split_whitespace().next()).collect();
    for name in &names {
        author.run(&["new", "--from", name]).ok();
    }
    pair.share("1.0.0", "");
    // In a pack, a runbook that another one includes is copied with that one.
    names.retain(|name| !["claims-save", "claims-prove"].contains(name));
    assert_eq!(friend.run(&["new"]).ok().stdout.matches("bob/wiki/").count(), names.len());
    friend.run(&["new", "--from", "bob/wiki"]).code(2).stderr_has("several recoveries");

    for name in &names {
        let copy = |folder: &str, from: &str| {
            let folder = friend.work().join(folder).join(name);
            std::fs::create_dir_all(&folder).expect("our own folder");
            Outcome::of(friend.command(&["new", "--from", from, "--yes"]).current_dir(&folder)).ok();
            texts(&folder)
        };
        assert_eq!(copy("packed", &format!("bob/wiki/{name}")), copy("shipped", name), "{name}");
        friend.run(&["validate", &format!("packed/{name}/{name}.toml")]).ok();
    }
    // The others need a lab, where their own tests run these same files.
    let scratch = format!("scratch={}/scratch", friend.home().display());
    friend.run(&["exec", "packed/quickstart/quickstart.toml", "--var", &scratch]).ok();
    assert!(read(friend, friend.home().join("scratch/etc/greeter.conf")).contains("good evening"));
}

#[test]
fn a_recovery_is_reviewed_copied_run_and_updated() {
    let pair = Pair::with_wiki();
    let friend = &pair.friend;
    pair.share("1.0.0", "").stdout_has("| echo one > started").nowhere("bobs-nas").nowhere("pack.toml");
    friend.run(&["new"]).ok().stdout_has("bob/wiki/wiki-back  The wiki comes back");

    let shown = friend.run(&["new", "--from", "wiki-back"]).code(2).stderr_has("--yes");
    let shown = shown.stdout_has("step start: core/script, on wiki, not as root").stdout_has("| echo one > started");
    shown.stdout_has("step page: core/file, as root").stdout_has("runs on this computer");
    friend.at_a_terminal(&["new", "--from", "bob/wiki"], &[("[y/n] ", "n")]).stdout_has("nothing was written");
    assert_eq!(texts(&friend.work()), []);

    friend.write("hosts.toml", HOSTS);
    friend.at_a_terminal(&["new", "--from", "bob/wiki"], &[("[y/n] ", "y"), ("[wiki]: ", "Ann")]).ok();
    assert!(read(friend, "wiki-back.toml").starts_with("# runbook: copy of bob/wiki/wiki-back, version 1.0.0 ("));
    assert!(is_executable(&friend.work().join("start.sh")));
    friend.run(&["exec", "wiki-back.toml"]).ok();
    assert_eq!(read(friend, friend.home().join("page")), "# Ann hello\n");
    friend.run(&["update", "wiki-back.toml"]).ok().stdout_has("is up to date: version 1.0.0");

    pair.write("wiki-back.toml", &WIKI.replace("start.sh", "begin.sh"));
    pair.write("begin.sh", "#!/bin/sh\necho two > started\n");
    pair.share("1.1.0", "");
    friend.write("begin.sh", "mine\n");
    friend.run(&["update", "wiki-back.toml", "--yes"]).code(2).stderr_has("you have another file of that name");
    std::fs::remove_file(friend.work().join("begin.sh")).expect("our own file");
    let before = texts(&friend.work());
    friend.run(&["update", "wiki-back.toml"]).code(2).stdout_has("+echo two > started").stderr_has("--yes");
    assert_eq!(texts(&friend.work()), before);

    friend.run(&["update", "wiki-back.toml", "--yes"]).ok().stdout_has("from version 1.0.0 to 1.1.0");
    assert!(read(friend, "wiki-back.toml").contains("title = \"Ann\""));
    assert!(is_executable(&friend.work().join("begin.sh")) && !friend.work().join("start.sh").exists());
    friend.run(&["exec", "wiki-back.toml"]).ok();
    assert_eq!(read(friend, friend.home().join("started")), "two\n");
}

#[test]
fn a_copy_takes_only_the_files_of_a_trusted_pack() {
    let pair = Pair::with_wiki();
    let friend = &pair.friend;
    pair.write("start.sh", "#!/bin/sh\n# \x1b[2J\n");
    pair.share("1.0.0", "").nowhere("\x1b");
    friend.write("start.sh", "mine\n");
    friend.run(&["new", "--from", "bob/wiki", "--yes"]).code(2).stderr_has("differs from the pack's");
    assert_eq!(texts(&friend.work()), [("start.sh".to_owned(), "mine\n".to_owned())]);

    friend.run(&["pack", "unpack", "bob/wiki"]).ok().stdout_has("step start: core/script");
    assert!(is_executable(&friend.work().join("wiki/start.sh")) && !friend.work().join("wiki/hosts.toml").exists());

    std::fs::remove_file(friend.xdg().join("config/runbook/allowed_signers")).expect("our own file");
    assert!(!friend.run(&["new"]).ok().stderr_has("bob/wiki is left out").stdout.contains("wiki-back"));
    friend.run(&["new", "--from", "bob/wiki/wiki-back", "--yes"]).code(4);

    std::fs::remove_file(pair.author.work().join("parts/page.j2")).expect("our own file");
    pair.build("1.0.1", "").code(3).stderr_has("page.j2").stderr_has("no file of the pack");
}

#[test]
fn the_plugins_of_a_copy_come_from_the_pack_and_are_granted() {
    let pair = Pair::new();
    let friend = &pair.friend;
    std::fs::copy(component("hostile"), pair.author.work().join("hostile.wasm")).expect("it was built");
    let runbook = |source: &str| {
        format!(
            "schema = 1\nname = \"x\"\n\n{source}\n\n[hosts.here]\ntransport = \"local\"\n\n[[step]]\nid = \"reach\"\n\
             uses = \"hostile/reach\"\non = \"here\"\n\
             with = {{ how = \"literal\", inside = \"OUT\", outside = \"/nowhere\" }}\n"
        )
    };
    pair.write("file.toml", &runbook("[plugins]\nhostile = \"hostile.wasm\""));
    pair.write("named.toml", &runbook("[packs]\nwiki = { source = \"bob/wiki\" }"));
    pair.write("implied.toml", &runbook(""));
    pair.share("1.0.0", "plugins = [\"hostile.wasm\"]");
    for name in ["file", "named", "implied"] {
        friend.run(&["new", "--from", name, "--yes"]).ok().stdout_has("may do this in the step reach");
        let file = format!("{name}.toml");
        assert!(read(friend, &file).contains("\"bob/wiki:1.0.0\"") && !read(friend, &file).contains("[plugins]"));
        friend.run(&["grant", &file]).ok().stdout_has("grants what is asked for already");
    }
    friend.run(&["explain", "hostile/reach"]).ok().stderr_has("of the pack bob/wiki");
    for name in ["hostile", "hostile/reach", "bob/wiki"] {
        friend.run(&["plugin", "inspect", name]).ok().stdout_has("hostile/reach");
    }

    pair.share("1.1.0", "plugins = [\"hostile.wasm\"]");
    friend.run(&["update", "file.toml", "--yes"]).ok().stdout_has("may do this");
    assert!(read(friend, "file.toml").contains("wiki = \"bob/wiki:1.1.0\""));
    friend.run(&["grant", "file.toml"]).ok().stdout_has("grants what is asked for already");
}

#[test]
fn nothing_private_is_published() {
    let pair = Pair::with_wiki();
    let Pair { author, friend } = &pair;
    let secrets = r#"[inputs]
a = { type = "secret", from.file = "./parts/../a.txt" }
b = { type = "secret", from.age = { file = "b.age", identity = "parts/b.key" } }
c = { type = "secret", from.command = ["cat", "c.txt"] }
g = { type = "secret", from.command = ["sh", "-c", "cat 'g g.txt' | tr -d x"] }
h = { type = "secret", from.command = ["sh", "-c", "tr -d x <h.txt"] }
site = { default = "kube" }"#;
    let cluster = "\n[vars]\nfile = '{{ inputs.site }}.yaml'\n[clusters.home]\nkubeconfig = './{{ vars.file }}'\n";
    pair.write("wiki-back.toml", &(WIKI.replace("[inputs]", secrets) + cluster));
    pair.write("hosts.toml", &format!("\u{feff}[secrets]\r\nd = {{ file = \"d.txt\" }}\r\n{HOSTS}"));
    pair.write(".gitignore", "\u{feff}*.log\r\n!kept.log\r\nprivate/\r\n");
    for file in ["a.txt", "b.age", "parts/b.key", "c.txt", "d.txt", "hosts.toml.bak", "parts/e.log", "private/f"] {
        pair.write(file, &format!("hush-{file}"));
    }
    for file in ["g g.txt", "h.txt", "kube.yaml"] {
        pair.write(file, &format!("hush-{file}"));
    }
    pair.write("id_ed25519", "-----BEGIN OPENSSH PRIVATE KEY-----\nhush-\n");
    pair.write("copy-of-a", "hush-a.txt");
    pair.write("kept.log", "public");
    pair.build("1.0.0", "docs = [\"a.txt\"]").ok().stderr_has("a.txt is left out");

    let site = friend.work().display().to_string();
    author.run(&["pack", "publish", "--key", ".key", "--to", &site]).ok().stderr_has("kept.log").stderr_has("start.sh");
    friend.run(&["pack", "unpack", "bob-wiki-1.0.0.pack", "-o", "all"]).ok();
    friend.other(&["grep", "-r", "hush-", "."]).code(1);
    assert_eq!(read(friend, "all/kept.log"), "public");
}

#[test]
fn the_secret_in_an_older_pack_is_neither_shown_nor_copied() {
    let stored = runbook_tests::tests_dir().join("stored/0.3.0/pack-with-secret").display().to_string();
    let friend = TestEnv::new().var("RUNBOOK_ALLOWED_SIGNERS", &format!("{stored}/allowed_signers"));
    friend.run(&["pack", "index", "add", &stored]).ok();
    friend.run(&["pack", "install", "bob/wiki:1.0.0", "--yes"]).ok().nowhere("hush-");
    friend.run(&["new", "--from", "bob/wiki", "--yes"]).ok().nowhere("hush-");
    assert!(!friend.work().join("restic.txt").exists());
    friend.write("restic.txt", "hush-mine");
    friend.run(&["pack", "upgrade", "--yes"]).ok().stdout_has("restic.txt has changed").nowhere("hush-");
    assert!(read(&friend, "wiki-back.toml").contains("version 1.1.0"));
    assert_eq!(read(&friend, "restic.txt"), "hush-mine");
}

#[test]
fn a_recovery_may_use_the_vars_of_its_users_hosts() {
    let pair = Pair::with_wiki();
    pair.write("parts/page.toml", &PAGE.replace("{{ inputs.title }}", "{{ inputs.title }} {{ host.vars.site }}"));
    pair.share("1.0.0", "");
}
