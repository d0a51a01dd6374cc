//! Tests of file operations on every kind of machine.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};
use std::path::Path;
use std::process::Command as Process;

use runbook_model::bytes::Bytes;
use runbook_model::call::{
    Answer, Attributes, CallError, Change, Content, Effect, Entry, FileKind, FileWant, FilesRead, FilesWrite, Prior,
    SourceRef, Stat, Target, Text, TextPart, Verdict, WriteOp,
};
use runbook_model::delta::{refusal, sha256};
use runbook_traits::backend::Backend as _;

use crate::world::{FLAVOURS, Flavour, World};

fn file(path: &str, content: &str) -> FilesWrite {
    with(path, Content::Text(Text::plain(content)), Attributes::default(), &[])
}

fn with(path: &str, content: Content, attributes: Attributes, validate: &[&str]) -> FilesWrite {
    let validate = validate.iter().map(|word| (*word).to_owned()).collect();
    FilesWrite { path: path.to_owned(), want: FileWant::File { content, attributes, validate } }
}

fn directory(path: &str, mode: Option<u32>) -> FilesWrite {
    FilesWrite {
        path: path.to_owned(),
        want: FileWant::Directory { attributes: Attributes { mode, ..Attributes::default() } },
    }
}

fn link(path: &str, target: &str) -> FilesWrite {
    FilesWrite { path: path.to_owned(), want: FileWant::Link { target: target.to_owned() } }
}

fn absent(path: &str) -> FilesWrite {
    FilesWrite { path: path.to_owned(), want: FileWant::Absent }
}

async fn stat(world: &World, path: &str) -> Result<Option<Stat>, CallError> {
    match world.files(FilesRead::Stat { path: path.to_owned() }).await? {
        Answer::Stat(stat) => Ok(stat),
        other => panic!("{other:?}"),
    }
}

async fn read(world: &World, path: &str, limit: u64) -> Result<Vec<u8>, CallError> {
    match world.files(FilesRead::Read { path: path.to_owned(), limit }).await? {
        Answer::Bytes(bytes) => Ok(bytes.0),
        other => panic!("{other:?}"),
    }
}

async fn list(world: &World, path: &str) -> Result<Vec<Entry>, CallError> {
    match world.files(FilesRead::List { path: path.to_owned() }).await? {
        Answer::Entries(entries) => Ok(entries),
        other => panic!("{other:?}"),
    }
}

async fn source(world: &World, path: &str) -> SourceRef {
    match world.files(FilesRead::Source { path: path.to_owned() }).await.unwrap() {
        Answer::Source(source) => source,
        other => panic!("{other:?}"),
    }
}

/// Asserts that the directory has no temporary files.
fn no_leftovers(directory: &str) {
    for entry in fs::read_dir(directory).unwrap().flatten() {
        assert!(!entry.file_name().to_string_lossy().contains(".runbook-"), "left behind: {:?}", entry.path());
    }
}

#[tokio::test]
async fn looks_tell_absent_from_unknown() {
    for flavour in FLAVOURS {
        let world = World::new(flavour);
        let path = world.path("file");
        assert_eq!(stat(&world, &path).await.unwrap(), None, "{flavour:?}");
        assert_eq!(stat(&world, &world.path("no/such/dir")).await.unwrap(), None);
        fs::write(&path, b"content\0\n").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o4640)).unwrap();
        let is = stat(&world, &path).await.unwrap().unwrap();
        assert_eq!((is.kind, is.size, is.mode), (FileKind::File, 9, 0o4640));
        assert_eq!((is.owner.as_str(), is.group.as_str()), ("root", "root"));
        assert_eq!(stat(&world, &format!("{path}/below")).await.unwrap(), None);
        assert_eq!(stat(&world, "/").await.unwrap().unwrap().kind, FileKind::Directory);
        assert_eq!(stat(&world, "/dev/null").await.unwrap().unwrap().kind, FileKind::Other);
        symlink("file", world.path("link")).unwrap();
        symlink("nowhere\n", world.path("dangling")).unwrap();
        assert_eq!(stat(&world, &world.path("link")).await.unwrap().unwrap().link_target.as_deref(), Some("file"));
        let dangling = stat(&world, &world.path("dangling")).await.unwrap().unwrap();
        assert_eq!(dangling.link_target.as_deref(), Some("nowhere\n"));

        assert_eq!(read(&world, &path, 9).await.unwrap(), b"content\0\n");
        assert_eq!(read(&world, &world.path("link"), 100).await.unwrap(), b"content\0\n");
        assert!(matches!(read(&world, &path, 8).await, Err(CallError::Invalid(_))));
        assert!(matches!(read(&world, &world.path("nothing"), 8).await, Err(CallError::NotFound(_))));
        assert!(matches!(read(&world, &world.path("dangling"), 8).await, Err(CallError::NotFound(_))));
        assert!(matches!(read(&world, "/", 8).await, Err(CallError::Invalid(_))));
        assert!(matches!(read(&world, "relative", 8).await, Err(CallError::Invalid(_))));
        assert!(matches!(read(&world, "/etc/../etc/passwd", 8).await, Err(CallError::Denied(_))));
        match world.files(FilesRead::Sha256 { path: path.clone() }).await.unwrap() {
            Answer::Text(hash) => assert_eq!(hash, sha256(b"content\0\n")),
            other => panic!("{other:?}"),
        }
        let source = source(&world, &path).await;
        assert_eq!((source.size, source.sha256), (9, sha256(b"content\0\n")));
        assert!(read(&world, "/proc/version", 10_000).await.unwrap().len() > 20);
    }
}

#[tokio::test]
async fn names_survive_whatever_is_in_them() {
    let names =
        ["-rf", "a b", "new\nline", "it's", "\"q\" $HOME `x` \\", ".hidden", "..dots", "ünï ☃", "*", "{}", "%s\\n"];
    for flavour in FLAVOURS {
        let world = World::new(flavour);
        let dir = world.path("names");
        assert_eq!(world.apply(&directory(&dir, None)).await.unwrap(), Verdict::Changed);
        assert_eq!(list(&world, &dir).await.unwrap(), []);
        for name in names {
            let path = format!("{dir}/{name}");
            assert_eq!(world.apply(&file(&path, name)).await.unwrap(), Verdict::Changed, "{flavour:?} {name:?}");
            assert_eq!(fs::read(&path).unwrap(), name.as_bytes());
            assert_eq!(read(&world, &path, 100).await.unwrap(), name.as_bytes());
            assert_eq!(stat(&world, &path).await.unwrap().unwrap().kind, FileKind::File);
        }
        let target = "some\nwhere -n";
        assert_eq!(world.apply(&link(&format!("{dir}/link"), target)).await.unwrap(), Verdict::Changed);
        assert_eq!(world.apply(&link(&format!("{dir}/link"), target)).await.unwrap(), Verdict::Unchanged);
        let entries = list(&world, &dir).await.unwrap();
        let mut expected: Vec<&str> = names.into_iter().chain(["link"]).collect();
        expected.sort_unstable();
        assert_eq!(entries.iter().map(|entry| entry.name.as_str()).collect::<Vec<_>>(), expected);
        let is = &entries.iter().find(|entry| entry.name == "link").unwrap().stat;
        assert_eq!(is.link_target.as_deref(), Some(target));
        for name in expected {
            assert_eq!(world.apply(&absent(&format!("{dir}/{name}"))).await.unwrap(), Verdict::Changed, "{name:?}");
        }
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 0);
    }
}

#[tokio::test]
async fn a_file_is_written_whole_with_its_attributes() {
    for flavour in FLAVOURS {
        let world = World::new(flavour);
        let path = world.path("etc.conf");
        let secret = Content::Text(Text(vec![TextPart::Plain("p=".into()), TextPart::Secret("token".into())]));
        let prior = world.prior(&with(&path, secret.clone(), Attributes::default(), &[])).await.unwrap();
        assert_eq!((prior.stat, prior.wanted_sha256), (None, Some(sha256(b"p=s3cr3t-VALUE-77"))));
        assert_eq!(world.apply(&with(&path, secret, Attributes::default(), &[])).await.unwrap(), Verdict::Changed);
        assert_eq!(fs::read(&path).unwrap(), b"p=s3cr3t-VALUE-77");
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o7777, 0o644);

        // An existing file keeps its attributes.
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        std::os::unix::fs::chown(&path, Some(1234), Some(4321)).unwrap();
        let prior = world.prior(&file(&path, "new")).await.unwrap();
        assert_eq!(prior.content, Some(Bytes::from("p=s3cr3t-VALUE-77")));
        assert_eq!(prior.stat.as_ref().unwrap().owner, "1234");
        assert_eq!(world.apply_with(&file(&path, "new"), prior).await.unwrap(), Verdict::Changed);
        let meta = fs::metadata(&path).unwrap();
        assert_eq!((meta.mode() & 0o7777, meta.uid(), meta.gid()), (0o600, 1234, 4321));

        // Changing only the attributes doesn't replace the file.
        let wanted = Attributes { mode: Some(0o750), owner: Some("daemon".into()), group: Some("0".into()) };
        let op = with(&path, Content::Text(Text::plain("new")), wanted, &[]);
        let inode = meta.ino();
        assert_eq!(world.apply(&op).await.unwrap(), Verdict::Changed);
        let meta = fs::metadata(&path).unwrap();
        assert_eq!((meta.mode() & 0o7777, meta.uid(), meta.gid(), meta.ino()), (0o750, 1, 0, inode));
        assert_eq!(world.apply(&op).await.unwrap(), Verdict::Unchanged);
        let prior = world.prior(&op).await.unwrap();
        assert_eq!(prior.content, None);
        assert_eq!(prior.ids["user:daemon"], "daemon");
        assert_eq!(prior.ids["group:0"], "root");

        // A redacted read that is written back keeps its secret.
        let token = format!("p={}\nx", runbook_model::redact::token("token"));
        let op = with(&path, Content::Bytes(Bytes::from(token.as_str())), Attributes::default(), &[]);
        world.apply(&op).await.unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"p=s3cr3t-VALUE-77\nx");

        let op = with(
            &path,
            Content::Text(Text::plain("z")),
            Attributes { owner: Some("nobody-there".into()), ..Attributes::default() },
            &[],
        );
        let error = world.apply(&op).await.unwrap_err();
        assert!(matches!(&error, CallError::Failed(text) if text.contains("nobody-there")), "{error}");
        no_leftovers(&world.path(""));
    }
}

#[tokio::test]
async fn large_content_is_streamed_and_checked() {
    for flavour in FLAVOURS {
        let world = World::new(flavour);
        let big: Vec<u8> = (0..20_000_000u32).map(|n| ((n * 31) >> 3) as u8).collect();
        let (from, to) = (world.path("from"), world.path("to"));
        let op = with(&from, Content::Bytes(Bytes(big.clone())), Attributes::default(), &[]);
        assert_eq!(world.apply(&op).await.unwrap(), Verdict::Changed, "{flavour:?}");
        assert!(fs::read(&from).unwrap() == big);
        // Copy from one machine to another, and from the controller.
        let source = source(&world, &from).await;
        for target in [Target::Machine("other".into()), Target::Controller] {
            let source = SourceRef { target, ..source.clone() };
            let copy = with(&to, Content::CopyOf(source.clone()), Attributes::default(), &["test", "-s", "{}"]);
            assert_eq!(world.apply(&copy).await.unwrap(), Verdict::Changed);
            assert!(fs::read(&to).unwrap() == big);
            assert_eq!(world.apply(&copy).await.unwrap(), Verdict::Unchanged);
            fs::remove_file(&to).unwrap();
        }
        // The copy fails if the source has changed.
        fs::write(&from, b"another").unwrap();
        let error = world.apply(&with(&to, Content::CopyOf(source), Attributes::default(), &[])).await.unwrap_err();
        assert!(matches!(&error, CallError::Conflict(text) if text.contains(&from)), "{error}");
        assert!(!Path::new(&to).exists());
        no_leftovers(&world.path(""));
    }
}

#[tokio::test]
async fn a_validator_decides() {
    for flavour in FLAVOURS {
        let world = World::new(flavour);
        let path = world.path("v");
        fs::write(&path, "old").unwrap();
        let check = ["sh", "-c", "grep good \"$1\" || { echo no good in it; exit 9; }", "sh", "{}"];
        let write = |text: &str| with(&path, Content::Text(Text::plain(text)), Attributes::default(), &check);
        let error = world.apply(&write("bad")).await.unwrap_err();
        assert!(matches!(&error, CallError::Failed(text) if text.contains("no good in it")), "{flavour:?}: {error}");
        assert_eq!(fs::read(&path).unwrap(), b"old");
        assert_eq!(world.apply(&write("good")).await.unwrap(), Verdict::Changed);
        assert_eq!(fs::read(&path).unwrap(), b"good");
        no_leftovers(&world.path(""));
    }
}

#[tokio::test]
async fn what_changed_meanwhile_is_a_conflict() {
    for flavour in FLAVOURS {
        let world = World::new(flavour);
        let path = world.path("file");
        let op = file(&path, "mine");
        let prior = world.prior(&op).await.unwrap();
        fs::write(&path, "theirs").unwrap();
        let error = world.apply_with(&op, prior).await.unwrap_err();
        assert!(matches!(error, CallError::Conflict(_)), "{flavour:?}: {error}");
        let prior = world.prior(&op).await.unwrap();
        fs::write(&path, "others").unwrap();
        for op in [op, absent(&path), link(&path, "x")] {
            let error = world.apply_with(&op, prior.clone()).await.unwrap_err();
            assert!(matches!(error, CallError::Conflict(_)), "{flavour:?}: {error}");
        }
        assert_eq!(fs::read(&path).unwrap(), b"others");
        // A file never silently replaces a directory, or the other way round.
        for (op, is) in [(directory(&path, None), "is a file"), (file(&world.path(""), "x"), "is a directory")] {
            let refused = refused(&world, op).await;
            assert!(matches!(&refused, Some(CallError::Conflict(text)) if text.contains(is)), "{refused:?}");
        }
        no_leftovers(&world.path(""));
    }
}

/// Returns the error with which the broker would refuse a write before sending it.
async fn refused(world: &World, op: FilesWrite) -> Option<CallError> {
    let prior = Prior::File(world.prior(&op).await.unwrap());
    let change = Change { op: WriteOp::Files(op), effect: Effect::default() };
    refusal(&Target::Machine("node".to_owned()), &change, &prior)
}

#[tokio::test]
async fn what_a_change_needs_and_is_not_there_is_seen_before_it() {
    for flavour in FLAVOURS {
        let world = World::new(flavour);
        let path = world.path("x");
        let with = |owner: &str, group: &str| {
            let name = |name: &str| Some(name.to_owned()).filter(|name| !name.is_empty());
            let attributes = Attributes { mode: None, owner: name(owner), group: name(group) };
            FilesWrite { path: path.clone(), want: FileWant::Directory { attributes } }
        };
        let words = async |op: FilesWrite| refused(&world, op).await.map(|error| error.to_string()).unwrap_or_default();
        for _ in 0..2 {
            assert!(words(with("nobody-here", "")).await.contains("no user `nobody-here`"), "{flavour:?}");
            assert!(words(with("", "nobody-here")).await.contains("no group `nobody-here`"), "{flavour:?}");
            assert_eq!(words(with("nobody", "54321")).await, "", "{flavour:?}");
            // Repeat the check with an existing path.
            fs::create_dir_all(&path).unwrap();
        }
        let deep = file(&world.path("none/x"), "y");
        assert!(words(deep).await.contains("none does not exist; make it first"), "{flavour:?}");
        fs::write(world.path("file"), "").unwrap();
        let below = world.prior(&file(&world.path("file/x"), "y")).await.unwrap_err();
        assert!(matches!(&below, CallError::Conflict(text) if text.contains("file is no directory")), "{below}");
    }
}

#[tokio::test]
async fn links_and_directories() {
    for flavour in FLAVOURS {
        let world = World::new(flavour);
        let deep = world.path("a/b/c");
        assert_eq!(world.apply(&directory(&deep, Some(0o2750))).await.unwrap(), Verdict::Changed, "{flavour:?}");
        assert_eq!(fs::metadata(&deep).unwrap().mode() & 0o7777, 0o2750);
        assert_eq!(fs::metadata(world.path("a")).unwrap().mode() & 0o7777, 0o755);
        assert_eq!(world.apply(&directory(&deep, Some(0o2750))).await.unwrap(), Verdict::Unchanged);
        assert_eq!(world.apply(&directory(&deep, Some(0o700))).await.unwrap(), Verdict::Changed);
        // A link to a directory is itself replaced, and nothing ends up in the directory.
        let current = world.path("current");
        symlink(&deep, &current).unwrap();
        assert_eq!(world.apply(&link(&current, "elsewhere")).await.unwrap(), Verdict::Changed);
        assert_eq!(fs::read_link(&current).unwrap(), Path::new("elsewhere"));
        symlink(&deep, world.path("other")).unwrap();
        assert_eq!(world.apply(&file(&world.path("other"), "x")).await.unwrap(), Verdict::Changed);
        assert!(fs::symlink_metadata(world.path("other")).unwrap().is_file());
        assert_eq!(fs::read_dir(&deep).unwrap().count(), 0);
        // The error names a missing parent.
        let error = world.apply(&file(&world.path("no/dir/file"), "x")).await.unwrap_err();
        assert!(error.to_string().contains("does not exist"), "{error}");
        // Removing a directory removes its contents too.
        fs::write(format!("{deep}/x"), "x").unwrap();
        assert_eq!(world.apply(&absent(&world.path("a"))).await.unwrap(), Verdict::Changed);
        assert!(!Path::new(&world.path("a")).exists());
        assert_eq!(world.apply(&absent(&world.path("a"))).await.unwrap(), Verdict::Unchanged);
        assert_eq!(world.apply(&absent(&world.path("a/b/c"))).await.unwrap(), Verdict::Unchanged);
        for path in ["/", "/etc", "/usr/lib", "//home/"] {
            let error = world.apply(&absent(path)).await.unwrap_err();
            assert!(matches!(error, CallError::Denied(_)), "{path}: {error}");
        }
    }
}

#[tokio::test]
async fn a_directory_has_the_bits_of_its_mode_and_no_others() {
    for flavour in FLAVOURS {
        let world = World::new(flavour);
        let shared = world.path("shared");
        fs::create_dir(&shared).unwrap();
        fs::set_permissions(&shared, fs::Permissions::from_mode(0o6775)).unwrap();
        let mode = |path: &str| fs::metadata(path).unwrap().mode() & 0o7777;
        // Without an explicit mode, a new directory inherits the setgid bit as usual.
        let (plain, owned) = (format!("{shared}/plain"), format!("{shared}/owned"));
        let attributes = Attributes { owner: Some("daemon".to_owned()), ..Attributes::default() };
        world.apply(&directory(&plain, None)).await.unwrap();
        world.apply(&write(&owned, FileWant::Directory { attributes })).await.unwrap();
        assert_eq!((mode(&plain), mode(&owned)), (0o2755, 0o2755), "{flavour:?}");
        // A new directory inherits the setgid bit, and the others already have it.
        for path in [format!("{shared}/new"), plain, owned, shared] {
            let wanted = directory(&path, Some(0o755));
            assert!(world.apply_if_needed(&wanted).await.unwrap(), "{flavour:?} {path}");
            assert_eq!(mode(&path), 0o755, "{flavour:?} {path}");
            assert!(!world.apply_if_needed(&wanted).await.unwrap(), "{flavour:?} {path}");
        }
    }
}

#[tokio::test]
async fn nobody_leaves_the_jail() {
    for flavour in FLAVOURS {
        let mut world = World::new(flavour);
        let (jail, outside) = (world.path("jail"), world.path("outside"));
        fs::create_dir(&jail).unwrap();
        fs::create_dir(&outside).unwrap();
        fs::write(format!("{outside}/secret"), "x").unwrap();
        fs::write(format!("{jail}/inside"), "y").unwrap();
        symlink(&outside, format!("{jail}/dir")).unwrap();
        symlink(format!("{outside}/secret"), format!("{jail}/file")).unwrap();
        symlink("inside", format!("{jail}/good")).unwrap();
        symlink(&jail, world.path("alias")).unwrap();
        for granted in [jail.clone(), format!("{jail}/**"), world.path("alias")] {
            world.ctx.jail = Some(granted);
            assert_eq!(read(&world, &format!("{jail}/inside"), 9).await.unwrap(), b"y", "{flavour:?}");
            assert_eq!(read(&world, &format!("{jail}/good"), 9).await.unwrap(), b"y");
            for path in ["dir/secret", "file"] {
                let error = read(&world, &format!("{jail}/{path}"), 9).await.unwrap_err();
                assert!(matches!(error, CallError::Denied(_)), "{path}: {error}");
            }
            for path in ["dir/secret", "dir/nothing", "dir/no/such"] {
                let error = stat(&world, &format!("{jail}/{path}")).await.unwrap_err();
                assert!(matches!(error, CallError::Denied(_)), "{path}: {error}");
            }
            assert!(matches!(list(&world, &format!("{jail}/dir")).await, Err(CallError::Denied(_))));
            for op in [
                file(&format!("{jail}/dir/new"), "x"),
                directory(&format!("{jail}/dir/new/deep"), None),
                link(&format!("{jail}/dir/new"), "x"),
                absent(&format!("{jail}/dir/secret")),
                absent(&outside),
            ] {
                let error = world.prior(&op).await.unwrap_err();
                assert!(matches!(error, CallError::Denied(_)), "{flavour:?} {op:?}: {error}");
                let error = world.apply_with(&op, Default::default()).await.unwrap_err();
                assert!(matches!(error, CallError::Denied(_)), "{flavour:?} {op:?}: {error}");
            }
            assert_eq!(world.apply(&file(&format!("{jail}/new"), "x")).await.unwrap(), Verdict::Changed);
            assert_eq!(world.apply(&directory(&format!("{jail}/n/e/w"), None)).await.unwrap(), Verdict::Changed);
            assert_eq!(world.apply(&absent(&format!("{jail}/n"))).await.unwrap(), Verdict::Changed);
            assert_eq!(world.apply(&absent(&format!("{jail}/new"))).await.unwrap(), Verdict::Changed);
        }
        // If the granted path is a link, the link may be replaced, but its target may not.
        let only = format!("{jail}/file");
        world.ctx.jail = Some(only.clone());
        assert_eq!(world.apply(&file(&only, "mine")).await.unwrap(), Verdict::Changed);
        assert_eq!(fs::read(format!("{outside}/secret")).unwrap(), b"x");
        assert!(matches!(world.prior(&file(&format!("{jail}/files"), "x")).await, Err(CallError::Denied(_))));
        assert_eq!(fs::read_dir(&outside).unwrap().count(), 1);
    }
}

/// A mounted file system, which is unmounted on drop.
struct Mounted(String);

impl Mounted {
    fn new(path: &str, options: &str) -> Self {
        fs::create_dir_all(path).unwrap();
        let mounted = Process::new("mount").args(["-t", "tmpfs", "-o", options, "tmpfs", path]).status().unwrap();
        assert!(mounted.success(), "needs root, to mount");
        Self(path.to_owned())
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        let _ = Process::new("umount").arg("-l").arg(&self.0).status();
    }
}

#[tokio::test]
async fn full_and_read_only_disks_are_named_and_left_clean() {
    for flavour in FLAVOURS {
        let world = World::new(flavour);
        let full = Mounted::new(&world.path("full disk"), "size=64k");
        let path = format!("{}/file", full.0);
        fs::write(&path, "old").unwrap();
        for size in [30_000, 4_000_000] {
            fs::write(format!("{}/ballast", full.0), vec![0; 40_000]).unwrap();
            let error = world.apply(&file(&path, &"x".repeat(size))).await.unwrap_err();
            assert!(error.to_string().contains("the disk is full"), "{flavour:?} {size}: {error}");
            assert!(error.to_string().contains(&path));
            assert_eq!(fs::read(&path).unwrap(), b"old");
            no_leftovers(&full.0);
        }
        let removed = world.apply(&absent(&full.0)).await.unwrap_err();
        assert!(matches!(&removed, CallError::Denied(text) if text.contains("mounted")), "{removed}");
        let above = world.path("above");
        let below = Mounted::new(&format!("{above}/x y/m"), "size=64k");
        let removed = world.apply(&absent(&above)).await.unwrap_err();
        assert!(matches!(&removed, CallError::Denied(text) if text.contains("x y/m")), "{removed}");
        drop(below);
        assert_eq!(world.apply(&absent(&above)).await.unwrap(), Verdict::Changed);

        let status = Process::new("mount").args(["-o", "remount,ro", &full.0]).status().unwrap();
        assert!(status.success());
        for op in [
            file(&path, "new"),
            absent(&path),
            link(&format!("{}/l", full.0), "x"),
            directory(&format!("{}/d", full.0), None),
        ] {
            let error = world.apply(&op).await.unwrap_err();
            assert!(matches!(&error, CallError::Failed(text) if text.contains("read-only")), "{flavour:?}: {error}");
        }
        assert_eq!(fs::read(&path).unwrap(), b"old");
    }
}

#[tokio::test]
async fn the_controller_has_files_too() {
    let world = World::new(Flavour::Dash);
    fs::write(world.path("f"), "here").unwrap();
    let read = runbook_model::call::ReadOp::Files(FilesRead::Read { path: world.path("f"), limit: 10 });
    match world.backend.read(&Target::Controller, &read, &world.ctx).await.unwrap() {
        Answer::Bytes(bytes) => assert_eq!(bytes.0, b"here"),
        other => panic!("{other:?}"),
    }
}

fn write(path: &str, want: FileWant) -> FilesWrite {
    FilesWrite { path: path.to_owned(), want }
}

#[tokio::test]
async fn made_directories_are_taken_back_when_they_are_empty() {
    for flavour in FLAVOURS {
        let world = World::new(flavour);
        let deep = world.path("a/b c/d");
        assert_eq!(world.prior(&directory(&deep, None)).await.unwrap().missing_parents, 2, "{flavour:?}");
        assert_eq!(world.prior(&file(&world.path("x"), "y")).await.unwrap().missing_parents, 0);
        world.apply(&directory(&deep, None)).await.unwrap();
        assert_eq!(world.prior(&directory(&deep, None)).await.unwrap().missing_parents, 0);
        let parent = write(&world.path("a/b c"), FileWant::AbsentIfEmpty);
        let error = world.apply(&parent).await.unwrap_err();
        assert!(matches!(&error, CallError::Conflict(text) if text.contains("not empty")), "{flavour:?}: {error}");
        for path in ["a/b c/d", "a/b c", "a"] {
            let back = write(&world.path(path), FileWant::AbsentIfEmpty);
            assert_eq!(world.apply(&back).await.unwrap(), Verdict::Changed, "{flavour:?} {path}");
            assert_eq!(world.apply(&back).await.unwrap(), Verdict::Unchanged);
        }
        fs::write(world.path("f"), "x").unwrap();
        let error = world.apply(&write(&world.path("f"), FileWant::AbsentIfEmpty)).await.unwrap_err();
        assert!(matches!(error, CallError::Conflict(_)), "{error}");
        let error = world.apply(&write("/etc", FileWant::AbsentIfEmpty)).await.unwrap_err();
        assert!(matches!(error, CallError::Denied(_)), "{error}");
    }
}

#[tokio::test]
async fn a_removed_directory_is_put_back_as_it_was() {
    for flavour in FLAVOURS {
        let world = World::new(flavour);
        let (dir, sub) = (world.path("tree 'x'"), world.path("tree 'x'/sub"));
        fs::create_dir_all(&sub).unwrap();
        fs::write(format!("{sub}/file\n"), b"content\0\n").unwrap();
        fs::set_permissions(format!("{sub}/file\n"), fs::Permissions::from_mode(0o4640)).unwrap();
        std::os::unix::fs::chown(format!("{sub}/file\n"), Some(1234), Some(4321)).unwrap();
        fs::set_permissions(format!("{sub}/file\n"), fs::Permissions::from_mode(0o640)).unwrap();
        fs::write(format!("{dir}/.hidden"), "s3cr3t-VALUE-77").unwrap();
        symlink("nowhere", format!("{dir}/link")).unwrap();
        fs::set_permissions(&sub, fs::Permissions::from_mode(0o2710)).unwrap();
        fs::set_permissions(&dir, fs::Permissions::from_mode(0o700)).unwrap();
        let prior = world.prior(&absent(&dir)).await.unwrap();
        let archive = prior.content.clone().expect("it is small");
        assert_eq!(world.apply_with(&absent(&dir), prior).await.unwrap(), Verdict::Changed, "{flavour:?}");
        assert!(!Path::new(&dir).exists());

        // The journal has a token in place of the secret.
        let secrets = [("token".to_owned(), "s3cr3t-VALUE-77".to_owned())].into();
        let redactor = runbook_model::redact::Redactor::new(&secrets);
        let kept = redactor.prior(runbook_model::call::Prior::File(runbook_model::call::FilePrior {
            content: Some(archive),
            ..Default::default()
        }));
        let runbook_model::call::Prior::File(kept) = kept else { panic!("{kept:?}") };
        let archive = kept.content.unwrap();
        let back = write(&dir, FileWant::Tree { archive });
        assert_eq!(world.apply(&back).await.unwrap(), Verdict::Changed, "{flavour:?}");
        assert_eq!(fs::read(format!("{sub}/file\n")).unwrap(), b"content\0\n");
        let meta = fs::metadata(format!("{sub}/file\n")).unwrap();
        assert_eq!((meta.mode() & 0o7777, meta.uid(), meta.gid()), (0o640, 1234, 4321), "{flavour:?}");
        assert_eq!(fs::metadata(&sub).unwrap().mode() & 0o7777, 0o2710, "{flavour:?}");
        assert_eq!(fs::metadata(&dir).unwrap().mode() & 0o7777, 0o700);
        assert_eq!(fs::read(format!("{dir}/.hidden")).unwrap(), b"s3cr3t-VALUE-77");
        assert_eq!(fs::read_link(format!("{dir}/link")).unwrap(), Path::new("nowhere"));

        // An archive isn't unpacked over an existing path.
        let error = world.apply(&back).await.unwrap_err();
        assert!(matches!(&error, CallError::Conflict(text) if text.contains("something is there")), "{error}");
        let error = world.apply_with(&back, Default::default()).await.unwrap_err();
        assert!(matches!(error, CallError::Conflict(_)), "{flavour:?}: {error}");
        let broken = write(&world.path("new"), FileWant::Tree { archive: Bytes::from("no archive") });
        assert!(matches!(world.apply(&broken).await, Err(CallError::Failed(_))), "{flavour:?}");
        assert!(!Path::new(&world.path("new")).exists());
        no_leftovers(&world.path(""));

        // A directory that is too large isn't archived.
        let large = fs::File::create(format!("{dir}/large")).unwrap();
        large.set_len(9 << 20).unwrap();
        assert_eq!(world.prior(&absent(&dir)).await.unwrap().content, None, "{flavour:?}");
        assert_eq!(world.text(crate::world::argv(&["echo", "on"])).await, "on\n");
    }
    let world = World::with_tools(&["stat", "readlink", "sha256sum"]);
    fs::create_dir(world.path("d")).unwrap();
    let prior = world.prior(&absent(&world.path("d"))).await.unwrap();
    assert_eq!((prior.content, prior.stat.unwrap().kind), (None, FileKind::Directory), "there is no tar");
}

/// Returns the output of a local program.
fn said(words: &[&str]) -> String {
    let output =
        Process::new(words[0]).args(&words[1..]).output().unwrap_or_else(|error| panic!("needs {words:?}: {error}"));
    assert!(output.status.success(), "{words:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// The group bits of a mode only show the group's rights if the file has no ACL.
#[tokio::test]
async fn access_control_lists_stay_when_a_file_is_replaced() {
    for flavour in [Flavour::Perl, Flavour::Dash, Flavour::Bash] {
        let world = World::new(flavour);
        let (dir, path) = (world.path("d"), world.path("d/conf"));
        fs::create_dir(&dir).unwrap();
        fs::write(&path, "old").unwrap();
        said(&["setfacl", "-m", "u:www-data:r,g::-,m::r", &path]);
        // The file lacks the directory's default ACL.
        said(&["setfacl", "-d", "-m", "u:nobody:rwx", &dir]);
        let before = said(&["getfacl", "-cp", &path]);
        assert_eq!(world.apply(&file(&path, "new")).await.unwrap(), Verdict::Changed, "{flavour:?}");
        assert_eq!(
            (said(&["getfacl", "-cp", &path]), read(&world, &path, 9).await.unwrap()),
            (before, b"new".to_vec())
        );
        let attributes = Attributes { mode: Some(0o600), ..Attributes::default() };
        world.apply(&with(&path, Content::Text(Text::plain("newer")), attributes, &[])).await.unwrap();
        assert!(said(&["getfacl", "-cp", &path]).contains("user:www-data:r--"), "its mask alone became less");
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o600);
    }
}

/// Most files have no ACL, so no program is started to copy one.
#[tokio::test]
async fn a_file_without_an_access_control_list_is_replaced_by_the_worker_alone() {
    // In a fresh PID namespace, pids are consecutive, so they count the processes.
    let world = World::contained(Flavour::Perl);
    let path = world.path("conf");
    fs::write(&path, "old").unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
    let mut pids: Vec<u32> = Vec::new();
    for content in ["new", "newer"] {
        pids.push(world.text(crate::world::sh("echo $$")).await.trim().parse().unwrap());
        assert_eq!(world.apply(&file(&path, content)).await.unwrap(), Verdict::Changed);
        assert_eq!(read(&world, &path, 9).await.unwrap(), content.as_bytes());
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o640);
    }
    assert_eq!(pids[1], pids[0] + 1);
}

/// FAT is used for the boot partition of a Raspberry Pi, for example.
#[tokio::test]
async fn fat_has_neither_modes_nor_owners_to_differ() {
    for flavour in FLAVOURS {
        let world = World::new(flavour);
        let (image, top) = (world.path("fat.img"), world.path("firmware"));
        fs::write(&image, vec![0; 4 << 20]).unwrap();
        fs::create_dir(&top).unwrap();
        said(&["mkfs.vfat", &image]);
        said(&["fusefat", "-o", "rw+", &image, &top]);
        let path = format!("{top}/cmdline.txt");
        let owner = || Some("www-data".to_owned());
        let attributes = || Attributes { mode: Some(0o600), owner: owner(), ..Attributes::default() };
        let wanted = |text: &str| with(&path, Content::Text(Text::plain(text)), attributes(), &[]);
        let mut results = Vec::new();
        for text in ["one", "one", "two", "two"] {
            results.push(world.apply_if_needed(&wanted(text)).await);
        }
        let content = fs::read_to_string(&path);
        // Another test's run may be flushing all local disks, and has this one open meanwhile.
        said(&["fusermount", "-uz", &top]);
        assert_eq!(results, [Ok(true), Ok(false), Ok(true), Ok(false)], "{flavour:?}");
        assert_eq!(content.unwrap(), "two");
    }
}
