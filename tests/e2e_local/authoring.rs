//! A plugin from nothing: `runbook plugin new`, `test`, `build`, `doc`, and a run of its example.

use std::fs;
use std::path::{Path, PathBuf};

use runbook_tests::{TestEnv, target_dir, tests_dir};

/// A world with cargo. What it compiles goes where the program's own plugins were compiled: so the SDK's dependencies are there.
pub(crate) fn env() -> TestEnv {
    let target = target_dir().join("plugins");
    let cargo = Path::new(env!("CARGO"));
    let bin = cargo.parent().expect("cargo lies in a folder");
    let home = std::env::var_os("CARGO_HOME").map(PathBuf::from);
    let home = home.or_else(|| Some(Path::new(&std::env::var_os("HOME")?).join(".cargo"))).expect("there is a home");
    TestEnv::new()
        .var("PATH", &format!("{}:/usr/local/bin:/usr/bin:/bin", bin.display()))
        .var("CARGO", &cargo.display().to_string())
        .var("CARGO_HOME", &home.display().to_string())
        .var("CARGO_TARGET_DIR", &target.display().to_string())
}

fn replace(file: &Path, from: &str, to: &str) {
    let text = fs::read_to_string(file).expect("reads");
    assert!(text.contains(from), "{}: {from}", file.display());
    fs::write(file, text.replace(from, to)).expect("writes");
}

#[test]
fn a_new_plugin_is_tested_built_and_run() {
    let env = env().var("USER", "ann");
    env.run(&["plugin", "new", "envs"])
        .ok()
        .stderr_has("runbook pack publish envs")
        .stderr_has("runbook plugin test envs");
    let project = env.work().join("envs");

    let tested = env.run(&["plugin", "test", "envs"]).ok();
    tested
        .stderr_has("unit tests passed")
        .stderr_has("the component loads")
        .last_line("kept: 8 hold, 0 not judged, 0 broken");
    let out = env.run(&["plugin", "build", "envs"]).ok();
    for line in ["envs/build/envs.wasm", "sha256:", "asks files.write as root ${input.path}", "The settings are there."]
    {
        assert!(out.stdout.contains(line), "{line}: {}", out.stdout);
    }

    let file = env.work().join("demo.env");
    fs::write(&file, "# mine\nPORT=80\n").expect("writes");
    let (example, var) = ("envs/examples/settings.toml", format!("file={}", file.display()));
    env.run(&["plan", example, "--var", &var]).code(4).stderr_has("runbook grant");
    env.run(&["plugin", "doc", "envs"]).code(4).stderr_has("runbook grant");
    env.run(&["grant", example, "--yes"]).ok();
    env.run(&["plan", example, "--var", &var]).ok().stdout_has("+PORT=8080");
    env.run(&["exec", example, "--var", &var])
        .ok()
        .last_line("succeeded: 1 steps, 1 changed, 0 unchanged, 0 skipped, 0 failed");
    assert_eq!(fs::read_to_string(&file).expect("reads"), "# mine\nPORT=8080\nTZ=Europe/Berlin\n");
    env.run(&["exec", example, "--var", &var])
        .ok()
        .last_line("succeeded: 1 steps, 0 changed, 1 unchanged, 0 skipped, 0 failed");

    let page = env.run(&["plugin", "doc", "envs"]).ok();
    for line in [
        "# envs",
        "| `path` | path on the host | The file. It is made where it is missing. Required. |",
        "plan: 1 steps",
    ] {
        assert!(page.stdout.contains(line), "{line}: {}", page.stdout);
    }
    // It's published as it is, and its example serves a friend, too.
    env.other(&["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", "key"]).ok();
    env.run(&["pack", "publish", "envs", "--to", "site", "--key", "key"])
        .ok()
        .stdout_has("ann/envs 0.1.0 is published");
    let (friend, there) = (TestEnv::new(), |file: &str| env.work().join(file).display().to_string());
    friend.run(&["pack", "trust", &there("key.pub")]).ok();
    friend.run(&["pack", "install", &there("site/ann-envs-0.1.0.pack"), "--new", "settings", "--yes"]).ok();
    friend.run(&["plan", "settings.toml"]).ok();

    replace(&project.join("examples/settings.toml"), "envs/settings", "envs/setings");
    env.run(&["plugin", "doc", "envs"]).code(3).stderr_has("did you mean");

    // What the manifest asks for is held against what the function takes, while it is compiled.
    replace(&project.join("plugin.toml"), "${input.path}", "${input.file}");
    env.run(&["plugin", "build", "envs"]).code(1).stderr_has(r#"there is no input "file""#);
    replace(&project.join("plugin.toml"), "${input.file}", "${input.path}");
    replace(&project.join("src/settings.rs"), "last == value", "last != value");
    env.run(&["plugin", "test", "envs"]).code(1).stderr_has("the unit tests failed");
}

#[test]
fn nothing_is_overwritten_but_what_it_brings() {
    let env = env();
    env.write("taken/notes.txt", "mine");
    let before = env.snapshot();
    env.run(&["plugin", "new", "taken"]).code(2).stderr_has("taken is there already").stderr_has("--dir");
    env.run(&["plugin", "new", "core"]).code(2).stderr_has("a plugin of the program is called `core`");
    env.run(&["plugin", "new", "../up"]).code(2).stderr_has("is not a plugin's name");
    env.run(&["plugin", "new", "--update", "--dir", "taken"]).code(2).stderr_has("is no project");
    env.run(&["plugin", "build", "taken"]).code(2).stderr_has("runbook plugin new NAME");
    before.assert_untouched();

    env.run(&["plugin", "new", "mine", "--dir", "deep/folder"]).ok();
    let (own, brought) = ("deep/folder/src/lib.rs", "deep/folder/vendor/runbook/plugins/sdk/src/lib.rs");
    let sdk = fs::read_to_string(env.work().join(brought)).expect("it was brought");
    for file in [own, brought] {
        fs::write(env.work().join(file), "// changed\n").expect("writes");
    }
    env.run(&["plugin", "new", "--update", "--dir", "deep/folder"]).ok();
    assert_eq!(fs::read_to_string(env.work().join(brought)).expect("reads"), sdk);
    assert_eq!(fs::read_to_string(env.work().join(own)).expect("reads"), "// changed\n");
}

#[test]
fn a_project_in_any_language_is_ready_to_be_published() {
    for (language, login, owner, tools) in [
        ("rust", "ann", "ann", "run: rustup target add wasm32-wasip2\n"),
        ("python", "Ann Lee", "me", "pip install -r requirements.txt\n"),
        ("js", "a\"b", "me", "run: npm ci\n"),
    ] {
        let env = TestEnv::new().var("USER", login);
        env.run(&["plugin", "new", "envs", "--lang", language]).ok();
        let project = env.work().join("envs");
        let read = |file: &str| fs::read_to_string(project.join(file)).expect("the file was written");
        let pack: toml::Table = read("pack.toml").parse().expect("pack.toml is TOML");
        assert_eq!(pack["name"].as_str(), Some(format!("{owner}/envs").as_str()));
        for path in ["plugins", "runbooks", "docs"].iter().flat_map(|key| pack[*key].as_array().expect("a list")) {
            assert!(project.join(path.as_str().expect("a path")).exists(), "{language}: {path}");
        }
        let workflow = read(".github/workflows/pack.yml");
        assert!(workflow.contains(tools) && workflow.contains("runbook pack publish --key"), "{workflow}");

        let files = ["pack.toml", ".github/workflows/pack.yml"];
        files.iter().for_each(|file| fs::write(project.join(file), "# mine\n").expect("writes"));
        env.run(&["plugin", "new", "--update", "--dir", "envs"]).ok();
        assert_eq!(files.map(read), ["# mine\n"; 2]);
    }
}

/// BLESS=1 writes the pages anew.
#[test]
fn the_manual_of_each_shipped_plugin_is_of_that_plugin() {
    let env = TestEnv::new();
    let plugins = tests_dir().join("../plugins");
    let folders = fs::read_dir(&plugins).expect("lists").map(|entry| entry.expect("is there").path());
    let shipped: Vec<PathBuf> =
        folders.filter(|f| f.join("plugin.toml").is_file() && f.join("Cargo.toml").is_file()).collect();
    assert!(shipped.len() >= 6, "{shipped:?}");
    for folder in shipped {
        let name = folder.file_name().expect("it has a name").to_string_lossy().into_owned();
        let examples = folder.join("examples");
        let from = examples.display().to_string();
        let args = ["plugin", "doc", &name, "--examples", &from];
        let page = env.run(if examples.is_dir() { &args } else { &args[..3] }).ok().stdout;
        let file = folder.join("ACTIONS.md");
        if std::env::var_os("BLESS").is_some() {
            fs::write(&file, &page).expect("writes");
        }
        let known = fs::read_to_string(&file).unwrap_or_default();
        assert!(known == page, "{} is of another {name}: BLESS=1 writes it anew", file.display());
    }
}

/// The program has no Rust to offer: what is missing is said in words that help.
#[test]
fn without_cargo_it_says_what_is_missing() {
    let env = TestEnv::new().var("PATH", "/nowhere");
    env.run(&["plugin", "new", "envs"]).ok();
    env.run(&["plugin", "build", "envs"]).code(2).stderr_has("rustup target add wasm32-wasip2");
}
