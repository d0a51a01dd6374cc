//! An undo never destroys what the run didn't write, and says what it didn't check. The files on disk are the judge.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use runbook_model::event::Event;
use runbook_tests::{Outcome, TestEnv, tests_dir};

use crate::support::{folder, journal, local, runs};

/// A folder to work in. `DIR` stands for it in steps.
struct Site {
    env: TestEnv,
    dir: PathBuf,
}

impl Site {
    /// Each step is an action and its `with`. They are called s1, s2 and so on.
    fn new(steps: &[(&str, &str)]) -> Self {
        let env = TestEnv::new();
        let dir = folder(&env, "site");
        let step = |(number, (uses, with)): (usize, &(&str, &str))| {
            format!("[[step]]\nid = \"s{}\"\nuses = \"{uses}\"\non = \"here\"\nwith = {with}\n", number + 1)
        };
        let steps: String = steps.iter().enumerate().map(step).collect();
        env.write("x.toml", local(&steps.replace("DIR", &dir.display().to_string())));
        Self { env, dir }
    }

    /// Runs a script in the folder, and gives its output.
    fn sh(&self, script: &str) -> String {
        let git = "git() { command git -c user.name=t -c user.email=t@example.org \"$@\"; }";
        let script = format!("{git}; cd \"$1\"; {script}");
        self.env.other(&["sh", "-e", "-c", &script, "sh", &self.dir.display().to_string()]).ok().stdout
    }

    fn exec(&self) -> Outcome {
        self.env.run(&["exec", "x.toml"])
    }

    fn undo(&self, flags: &[&str]) -> Outcome {
        self.env.run(&[&["undo"], flags].concat())
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.dir.join(name)).unwrap_or_default()
    }

    fn has(&self, name: &str) -> bool {
        self.dir.join(name).exists()
    }
}

/// The place to which an undo says that it has moved something.
fn aside(out: &Outcome) -> PathBuf {
    let place = out.stdout.lines().find_map(|line| line.split_once(" was moved aside to "));
    PathBuf::from(place.unwrap_or_else(|| panic!("it names no place: {out}")).1)
}

const UNPACK: (&str, &str) = ("core/unpack", r#"{ source = "DIR/wiki.tar", path = "DIR/wiki" }"#);

fn with_archive(steps: &[(&str, &str)]) -> Site {
    let site = Site::new(steps);
    site.sh(
        "mkdir -p a/sub; echo old > a/page1; echo old > a/sub/page; truncate -s 9M a/large; tar -cf wiki.tar -C a .",
    );
    site
}

#[test]
fn an_unpacked_folder_stays_if_anything_in_it_has_changed() {
    let changes = [
        "echo work > wiki/page2",
        // The same size and time.
        "echo new > wiki/sub/page; touch -r a/sub/page wiki/sub/page",
        "printf x | dd of=wiki/large bs=1 seek=5 conv=notrunc 2>/dev/null",
        "chmod 600 wiki/page1",
        "ln -s page1 wiki/link",
    ];
    for change in changes {
        let site = with_archive(&[UNPACK]);
        site.exec().ok();
        site.sh(change);
        site.sh("cp -a wiki expected");
        site.undo(&[]).code(5).stderr_has("somebody has changed it since").stderr_has("--force` moves it aside");
        site.sh("diff -r wiki expected");
        let moved = aside(&site.undo(&["--force"]).ok());
        assert!(!site.has("wiki"), "{change}");
        site.sh(&format!("diff -r '{}' expected", moved.display()));
    }
}

#[test]
fn later_steps_of_the_same_run_are_no_conflict_and_a_redo_overwrites_nothing() {
    let site = with_archive(&[
        UNPACK,
        ("core/line", r#"{ path = "DIR/wiki/page1", line = "more" }"#),
        ("core/directory", r#"{ path = "DIR/wiki/sub", recurse = true, mode = "0700", file_mode = "0600" }"#),
    ]);
    site.exec().ok();
    site.undo(&[]).ok().nowhere("note:");
    assert_eq!(site.sh("ls"), "a\nwiki.tar\n");

    site.sh("mkdir wiki; echo mine > wiki/page1");
    site.undo(&["--redo"]).code(5);
    assert_eq!(site.read("wiki/page1"), "mine\n");
    site.sh("rm -r wiki");
    site.undo(&["--redo"]).ok();
    assert_eq!(site.read("wiki/page1"), "old\nmore\n");
    site.sh("echo work > wiki/page2");
    site.undo(&[]).code(5);
    site.sh("rm wiki/page2");
    site.undo(&[]).ok();
    assert_eq!(site.sh("ls"), "a\nwiki.tar\n");
}

#[test]
fn what_is_written_between_a_crash_and_its_resume_is_not_taken_for_the_work_of_the_run() {
    let probe = with_archive(&[UNPACK]);
    probe.exec().ok();
    let call = journal(&probe.env).into_iter().find_map(|record| match record.event {
        Event::Intended { call, .. } => Some(call),
        _ => None,
    });
    let site = with_archive(&[UNPACK]);
    let killed =
        site.env.run(&["exec", "x.toml", "--drill-kill", &format!("s1:{}:after", call.expect("it changes something"))]);
    assert!(!killed.stdout.contains("succeeded"), "{killed}");
    site.sh("echo work > wiki/page2");
    site.env.run(&["resume"]).ok();
    let moved = aside(&site.undo(&[]).ok());
    assert_eq!(fs::read_to_string(moved.join("page2")).ok().as_deref(), Some("work\n"));
}

/// Serves one text on loopback, for as long as the test runs.
fn serve(text: &'static str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("http://{}/tool", listener.local_addr().expect("it is bound"));
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
            let _ =
                write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{text}", text.len());
        }
    });
    url
}

#[test]
fn a_download_that_was_edited_is_kept() {
    let with = format!(r#"{{ url = "{}", path = "DIR/tool", follow = true }}"#, serve("new"));
    for before in [None, Some("old")] {
        let site = Site::new(&[("core/download", &with)]);
        before.iter().for_each(|text| fs::write(site.dir.join("tool"), text).expect("our own file"));
        site.exec().ok();
        site.sh("printf edited > tool");
        site.undo(&[]).code(5);
        assert_eq!(site.read("tool"), "edited");
        let moved = aside(&site.undo(&["--force"]).ok());
        assert_eq!(fs::read_to_string(moved).ok().as_deref(), Some("edited"));
        assert_eq!(fs::read_to_string(site.dir.join("tool")).ok().as_deref(), before);
    }
}

const REPOSITORY: &str =
    "git init -q -b main repo; cd repo; echo 1 > f; echo ignored > .gitignore; git add .; git commit -qm 1
    git checkout -qb next; echo 2 > f; git commit -qam 2; git checkout -q main";

#[test]
fn a_clone_in_which_somebody_has_worked_stays() {
    let clone = ("core/git", r#"{ repo = "DIR/repo", path = "DIR/clone" }"#);
    let changes = [
        "echo work > ignored",
        "echo work > f; git stash -q",
        "git checkout -qb mine; echo work > f; git commit -qam work; git checkout -q main",
    ];
    for change in changes {
        let site = Site::new(&[clone]);
        site.sh(REPOSITORY);
        site.exec().ok();
        site.sh(&format!("cd clone; {change}"));
        site.undo(&[]).code(5);
        assert!(site.has("clone/.git"), "{change}");
    }
    // Looking is no work, and the empty folder was there before.
    let site = Site::new(&[clone]);
    site.sh(&format!("mkdir clone; {REPOSITORY}"));
    site.exec().ok();
    site.sh("cd clone; touch f; git status; git fetch -q");
    site.undo(&[]).ok().nowhere("note:");
    assert_eq!(site.sh("ls -A clone"), "");
}

#[test]
fn an_update_of_a_clone_goes_back_to_its_branch_unless_there_are_new_commits() {
    let site = Site::new(&[("core/git", r#"{ repo = "DIR/repo", path = "DIR/clone", version = "next" }"#)]);
    site.sh(&format!("{REPOSITORY}; cd ..; git clone -q repo clone"));
    site.exec().ok();
    site.sh("cd clone; echo work > f; git commit -qam work");
    site.undo(&[]).code(5);
    assert_eq!(site.read("clone/f"), "work\n");
    site.sh("cd clone; git reset -q --hard HEAD^");
    site.undo(&[]).ok();
    assert_eq!(site.sh("cd clone; git branch --show-current; cat f"), "main\n1\n");
}

#[test]
fn an_owner_or_mode_that_was_set_after_the_run_stays() {
    let file = ("core/file", r#"{ path = "DIR/d/f", content = "new" }"#);
    let directory = ("core/directory", r#"{ path = "DIR/d", mode = "0700" }"#);
    let all = ("core/directory", r#"{ path = "DIR/d", recurse = true, file_mode = "0600" }"#);
    let new = ("core/file", r#"{ path = "DIR/d/new", content = "new" }"#);
    let changes = [
        (new, "chmod 604", "d/new"),
        (new, "chown 4711", "d/new"),
        (new, "chgrp 4711", "d/new"),
        (file, "chown 4711", "d/f"),
        (file, "chgrp 4711", "d/f"),
        (directory, "chown 4711", "d"),
        (directory, "chmod 750", "d"),
        (all, "chown 4711", "d/f"),
    ];
    for (step, change, path) in changes {
        let site = Site::new(&[step]);
        // Only root can give files away.
        if !change.starts_with("chmod") && site.sh("id -u") != "0\n" {
            continue;
        }
        site.sh("mkdir -m 755 d; echo old > d/f; chmod 644 d/f");
        let attributes = || fs::metadata(site.dir.join(path)).map(|it| (it.uid(), it.gid(), it.mode())).ok();
        let before = attributes();
        site.exec().ok();
        site.sh(&format!("{change} {path}"));
        let changed = attributes();
        site.undo(&[]).code(5).stderr_has("is not as it was left");
        assert_eq!(attributes(), changed, "{change} {path}");
        site.undo(&["--force"]).ok();
        assert_eq!(attributes(), before, "{change} {path}");
    }
}

#[test]
fn an_owner_given_by_number_and_an_inherited_group_are_no_conflict() {
    let site = Site::new(&[
        ("core/file", r#"{ path = "DIR/numbered", content = "x", owner = "1", group = "1" }"#),
        ("core/file", r#"{ path = "DIR/shared/inherits", content = "x" }"#),
    ]);
    // Only root can give files away.
    if site.sh("id -u") != "0\n" {
        return;
    }
    site.sh("mkdir shared; chgrp 4711 shared; chmod g+s shared");
    site.exec().ok();
    site.undo(&[]).ok();
    assert_eq!(site.sh("find ."), ".\n./shared\n");
}

#[test]
fn another_directory_does_not_count_as_the_removed_one() {
    let site = Site::new(&[("core/absent", r#"{ path = "DIR/d" }"#)]);
    site.sh("mkdir d; echo old > d/f");
    site.exec().ok();
    site.sh("mkdir d; echo mine > d/g");
    site.undo(&[]).code(5).stderr_has("another directory is there now");
    site.sh("mv d mine");
    site.undo(&[]).ok();
    assert_eq!(site.read("d/f"), "old\n");
}

#[test]
fn an_undo_command_without_a_state_is_named_at_the_end() {
    let make = ("core/script", r#"{ script = "touch DIR/f", creates = "DIR/f", undo = "true" }"#);
    let site = Site::new(&[make]);
    site.exec().ok();
    let out = site.undo(&[]).ok().last_line("undone: 1 changes taken back, 0 left as they are");
    out.stdout_has("note: s1 on here: ran, not checked").stdout_has("and it still looks done");
    site.env.run(&["show"]).ok().stdout_has("ran, not checked");

    // Also where a run undoes a failed block by itself.
    let block = "[[step]]\nid = \"block\"\n[[step.do]]\nid = \"make\"\nuses = \"core/script\"\non = \"here\"\n\
        with = { script = \"true\", undo = \"true\" }\n[[step.do]]\nid = \"fail\"\nuses = \"core/script\"\non = \"here\"\n\
        with = { script = \"false\", harmless = true }\n";
    site.env.write("x.toml", local(block));
    site.exec().code(1).stderr_has("note: make on here: ran, not checked");
}

#[test]
fn a_users_state_guards_and_checks_and_is_never_written_down() {
    let with = |undo: &str| {
        format!(
            r#"{{ script = "echo new > DIR/f", undo = "echo >> DIR/undos; {undo}", undo_state = "cat DIR/f DIR/private" }}"#
        )
    };
    let site = Site::new(&[("core/script", &with("echo old > DIR/f"))]);
    site.sh("echo old > f; echo swordfish > private");
    site.env.run(&["plan", "x.toml"]).stdout_has("run the script");
    site.env.run(&["exec", "x.toml", "--json"]).ok().nowhere("swordfish");
    site.sh("echo mine > f");
    site.undo(&[]).code(5).nowhere("swordfish");
    assert_eq!((site.read("f"), site.read("undos")), ("mine\n".to_owned(), String::new()));
    site.undo(&["--force"]).ok().stderr_has("overwritten").nowhere("not checked");
    assert_eq!(site.read("f"), "old\n");
    let written = runs(&site.env).into_iter().filter_map(|run| fs::read_to_string(run.join("journal.jsonl")).ok());
    assert!(!written.collect::<String>().contains("swordfish"));

    // An undo command that succeeds, and doesn't do its job.
    let site = Site::new(&[("core/script", &with("true"))]);
    site.sh("echo old > f; : > private");
    site.exec().ok();
    site.undo(&[]).code(5).stderr_has("the earlier state isn't back");
    site.undo(&[]).code(5);
    site.sh("echo old > f");
    site.undo(&[]).ok();
    assert_eq!(site.read("undos"), "\n", "it ran once");
}

#[test]
fn the_state_is_read_twice_for_a_change_and_twice_for_its_undo() {
    let state = r#"undo_state = "printf x >> DIR/reads; ls DIR/f""#;
    let with = format!(r#"{{ script = "touch DIR/f", creates = "DIR/f", undo = "rm DIR/f", {state} }}"#);
    let site = Site::new(&[("core/script", &with)]);
    site.env.run(&["plan", "x.toml"]).stdout_has("run the script");
    assert_eq!(site.read("reads").len(), 0);
    // A busy host may start a slow read once more, so these are counted in the journal.
    let reads = || journal(&site.env).iter().filter(|it| matches!(it.event, Event::StateRead { .. })).count();
    site.exec().ok();
    assert_eq!(reads(), 2);
    site.undo(&[]).ok();
    assert_eq!(reads(), 4);
    site.sh("touch f; rm reads");
    site.exec().ok();
    assert!(!site.has("reads"), "nothing is read for a step that is done");
}

/// `tests/kept/store-undo` had version 0.2.0 unpack, clone and download there.
#[test]
fn the_undo_of_an_older_run_moves_aside_what_it_would_have_removed() {
    const WORLD: &str = "/tmp/runbook-kept-undo";
    let _ = fs::remove_dir_all(WORLD);
    fs::create_dir(WORLD).expect("our own folder");
    let env = TestEnv::new().var("XDG_STATE_HOME", &format!("{WORLD}/state"));
    let kept = tests_dir().join("kept/0.1.1/undo/.").display().to_string();
    env.other(&["cp", "-r", &kept, WORLD]).ok();
    fs::set_permissions(format!("{WORLD}/state/runbook/key"), fs::Permissions::from_mode(0o600)).expect("our own file");
    let newer = ["wiki/page2", "clone/notes", "tool"];
    for name in newer {
        let path = Path::new(WORLD).join("work").join(name);
        fs::create_dir_all(path.parent().expect("it has one")).expect("our own folder");
        fs::write(path, name).expect("our own file");
    }

    let out = env.run(&["undo"]).ok().stdout_has("ran, not checked");
    for name in newer {
        let (top, below) = name.split_once('/').unwrap_or((name, ""));
        let said = format!("{WORLD}/work/{top} was moved aside to ");
        let moved = out.stdout.lines().find_map(|line| line.split_once(&said)).unwrap_or_else(|| panic!("{out}")).1;
        assert_eq!(fs::read_to_string(format!("{moved}/{below}").trim_end_matches('/')).ok().as_deref(), Some(name));
        assert!(!Path::new(WORLD).join("work").join(top).exists());
    }
    fs::remove_dir_all(WORLD).expect("our own folder");
}
