//! Tests of the backend over real SSH: login, sudo, login noise, lost connections and reboots.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command as Process;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use runbook_machine::backend::MachineBackend;
use runbook_machine::connector::{Become, Connector};
use runbook_machine::transport::Transport;
use runbook_machine::transport::local::LocalTransport;
use runbook_model::bytes::Bytes;
use runbook_model::call::{
    Answer, Attributes, CallError, Command, Content, FileWant, FilesRead, FilesWrite, Input, Outcome, Prior, SshWrite,
    Target, Text, TextPart, Verdict, WriteOp,
};
use runbook_ssh::connect::{ConnectOptions, Endpoint, connect};
use runbook_traits::backend::{Backend as _, Secrets};

use crate::sshd::{Lab, Server};
use crate::world::{World, argv, node, running, sh, unique_seconds};

pub(crate) struct Ssh {
    endpoint: Endpoint,
    options: ConnectOptions,
    by: Become,
    connections: AtomicU32,
}

#[async_trait]
impl Connector for Ssh {
    async fn connect(&self, machine: &str, _: Instant) -> Result<Arc<dyn Transport>, CallError> {
        self.connections.fetch_add(1, Ordering::Relaxed);
        match connect(&self.endpoint, &self.options).await {
            Ok(transport) => Ok(Arc::new(transport)),
            Err(error) => Err(CallError::Unreachable(format!("{machine}: {error}"))),
        }
    }

    fn become_of(&self, _: &str) -> Become {
        self.by.clone()
    }
}

pub(crate) fn world(lab: &Lab, endpoint: Endpoint, by: Become) -> (World, Arc<Ssh>) {
    let ssh = Arc::new(Ssh { endpoint, options: lab.options(), by, connections: AtomicU32::new(0) });
    let connector = ssh.clone();
    let backend = move || MachineBackend::new(connector.clone(), Arc::new(LocalTransport::new(None)));
    (World::of(tempfile::tempdir().unwrap(), backend), ssh)
}

/// A user with the password `pa'ss wörd` and a sudoers entry, who only exists for one server.
struct User(String);

impl User {
    fn new(server: &Server, name: &str, sudoers: &str) -> Self {
        server.change_etc(&format!(
            "useradd --no-log-init -M -s /bin/bash {name}; echo \"{name}:pa'ss wörd\" | chpasswd
             echo '{name} {sudoers}' > /etc/sudoers.d/{name}; chmod 440 /etc/sudoers.d/{name}"
        ));
        assert!(!fs::read_to_string("/etc/passwd").unwrap().contains(&format!("{name}:")));
        Self(name.to_owned())
    }
}

/// Returns a lab that other users can reach too.
fn open_lab() -> Lab {
    let lab = Lab::new();
    for path in ["", "home", "home/.ssh"] {
        fs::set_permissions(lab.path(path), fs::Permissions::from_mode(0o755)).unwrap();
    }
    lab
}

fn privileged(command: Command) -> Command {
    Command { privileged: true, ..command }
}

fn password(name: &str) -> Become {
    Become::Sudo { password: Some(name.into()) }
}

#[tokio::test]
async fn one_connection_serves_all_calls_in_spite_of_noise() {
    let lab = Lab::new();
    let server = lab.server();
    // bash reads this for every command of an SSH session.
    lab.write("home/.bashrc", "echo noise; echo more noise >&2; printf 'without end'; cat /dev/null\n");
    let (world, ssh) = world(&lab, lab.endpoint(&server), Become::None);
    let calls = (0..20).map(|n| {
        let world = &world;
        async move {
            let text = format!("{n}\n");
            let output = if n % 3 == 0 {
                world.change(vec![argv(&["echo", &n.to_string()])]).await
            } else {
                world.observe(argv(&["echo", &n.to_string()])).await
            };
            assert_eq!(output.unwrap().stdout.lossy(), text);
        }
    });
    futures::future::join_all(calls).await;
    assert_eq!(ssh.connections.load(Ordering::Relaxed), 1);
    assert!(server.log().matches("Starting session").count() <= 3, "more sessions than helper shells");
    let seconds = unique_seconds();
    let slow = Command { timeout_ms: Some(500), ..argv(&["sleep", &seconds]) };
    assert!(matches!(world.observe(slow).await, Err(CallError::TimedOut(_))));
    assert_eq!(running(&seconds), Vec::<String>::new());
    // Send a lot of data in both directions, and write files.
    let big = vec![7; 4_000_000];
    let echo = Command { stdin: Input::Bytes(Bytes(big.clone())), ..argv(&["cat"]) };
    assert!(world.change(vec![echo]).await.unwrap().stdout.0 == big);
    let want = FileWant::File {
        content: Content::Bytes(Bytes(big.clone())),
        attributes: Attributes::default(),
        validate: vec![],
    };
    let op = FilesWrite { path: world.path("big"), want };
    assert_eq!(world.apply(&op).await.unwrap(), Verdict::Changed);
    let Answer::Source(source) = world.files(FilesRead::Source { path: world.path("big") }).await.unwrap() else {
        panic!()
    };
    let want = FileWant::File { content: Content::CopyOf(source), attributes: Attributes::default(), validate: vec![] };
    assert_eq!(world.apply(&FilesWrite { path: world.path("copy"), want }).await.unwrap(), Verdict::Changed);
    assert!(fs::read(world.path("copy")).unwrap() == big);
    world.backend.close().await;
}

#[tokio::test]
async fn sudo_with_a_password() {
    let lab = open_lab();
    let server = lab.server_with_own_etc();
    let user = User::new(&server, "rbpass", "ALL=(ALL:ALL) ALL");
    let endpoint = Endpoint { user: Some(user.0.clone()), ..lab.endpoint(&server) };
    let (mut world, _) = world(&lab, endpoint.clone(), password("sudo"));
    let secret = |value: &str| Arc::new(Secrets([("sudo".to_owned(), value.to_owned())].into()));
    let error = world.observe(privileged(argv(&["id", "-u"]))).await.unwrap_err();
    assert!(error.to_string().contains("`sudo`, which has no value"), "{error}");
    world.ctx.passwords = secret("wrong");
    let error = world.observe(privileged(argv(&["id", "-u"]))).await.unwrap_err();
    assert!(error.to_string().contains("refused the password"), "{error}");
    world.ctx.passwords = secret("pa'ss wörd");
    assert_eq!(world.text(privileged(argv(&["id", "-u"]))).await, "0\n");
    assert_eq!(world.text(argv(&["id", "-un"])).await, format!("{}\n", user.0));
    // Nothing of the password is left for the commands to read.
    assert_eq!(world.text(privileged(sh("cat; echo end"))).await, "end\n");
    assert_eq!(running("pa'ss"), Vec::<String>::new());
    // Run several commands at once, and write files as root.
    let both =
        world.observe_all(vec![privileged(argv(&["id", "-u"])), argv(&["id", "-un"]), privileged(argv(&["id", "-u"]))]);
    let texts: Vec<String> = both.await.unwrap().iter().map(|output| output.stdout.lossy().trim().to_owned()).collect();
    assert_eq!(texts, ["0", &user.0, "0"]);
    let path = world.path("root-file");
    let attributes = Attributes { mode: Some(0o600), ..Attributes::default() };
    let want = FileWant::File { content: Content::Text(Text::plain("x")), attributes, validate: vec![] };
    assert_eq!(world.apply(&FilesWrite { path: path.clone(), want }).await.unwrap(), Verdict::Changed);
    assert_eq!(std::os::unix::fs::MetadataExt::uid(&fs::metadata(&path).unwrap()), 0);
    // A command that runs as root can be stopped.
    let seconds = unique_seconds();
    let slow = Command { timeout_ms: Some(700), ..privileged(sh(&format!("sleep {seconds} & sleep {seconds}"))) };
    let error = world.change(vec![slow]).await.unwrap_err();
    assert!(matches!(error, CallError::TimedOut(_)), "{error}");
    assert_eq!(running(&seconds), Vec::<String>::new());
    world.backend.close().await;

    let (world, _) = self::world(&lab, endpoint, Become::Sudo { password: None });
    let error = world.observe(privileged(argv(&["id"]))).await.unwrap_err();
    assert!(error.to_string().contains("become = { method = \"sudo\", password"), "{error}");
}

#[tokio::test]
async fn sudo_without_a_password_and_no_right_to_it() {
    let lab = open_lab();
    let server = lab.server_with_own_etc();
    let user = User::new(&server, "rbfree", "ALL=(ALL:ALL) NOPASSWD: ALL");
    let endpoint = Endpoint { user: Some(user.0.clone()), ..lab.endpoint(&server) };
    let (free, _) = world(&lab, endpoint.clone(), Become::Sudo { password: None });
    assert_eq!(free.text(privileged(argv(&["id", "-u"]))).await, "0\n");

    server.change_etc("rm /etc/sudoers.d/rbfree");
    let (mut barred, _) = world(&lab, endpoint.clone(), password("sudo"));
    barred.ctx.passwords = Arc::new(Secrets([("sudo".to_owned(), "pa'ss wörd".to_owned())].into()));
    let error = barred.observe(privileged(argv(&["id"]))).await.unwrap_err();
    assert!(error.to_string().contains("sudoers"), "{error}");

    // Without `become`, commands have the login user's rights, and "no permission" isn't reported as "not found".
    let (plain, _) = world(&lab, endpoint, Become::None);
    assert_eq!(plain.text(privileged(argv(&["id", "-un"]))).await, format!("{}\n", user.0));
    let dir = plain.path("");
    fs::set_permissions(&dir, fs::Permissions::from_mode(0o700)).unwrap();
    let path = plain.path("private");
    let error = plain.files(FilesRead::Stat { path: path.clone() }).await.unwrap_err();
    assert!(matches!(&error, CallError::Failed(text) if text.contains("no permission")), "{error}");
    fs::set_permissions(&dir, fs::Permissions::from_mode(0o755)).unwrap();
    assert_eq!(plain.files(FilesRead::Stat { path: path.clone() }).await, Ok(Answer::Stat(None)));
    let content = Content::Text(Text(vec![TextPart::Plain("x".into())]));
    let want = FileWant::File { content, attributes: Attributes::default(), validate: vec![] };
    let error = plain.apply(&FilesWrite { path, want }).await.unwrap_err();
    assert!(matches!(&error, CallError::Failed(text) if text.contains("no permission")), "{error}");
    // A login as root doesn't use sudo at all.
    let (root, _) = world(&lab, lab.endpoint(&server), Become::Sudo { password: None });
    assert_eq!(root.text(privileged(argv(&["id", "-u"]))).await, "0\n");
}

#[tokio::test]
async fn a_lost_connection_is_in_doubt_and_the_next_call_connects_again() {
    let lab = Lab::new();
    let mut server = lab.server();
    let (world, ssh) = world(&lab, lab.endpoint(&server), Become::None);
    assert_eq!(world.text(argv(&["echo", "one"])).await, "one\n");
    let seconds = unique_seconds();
    let (result, ()) = tokio::join!(world.change(vec![argv(&["sleep", &seconds])]), async {
        tokio::time::sleep(Duration::from_millis(700)).await;
        server.kill();
    });
    let error = result.unwrap_err();
    assert!(matches!(&error, CallError::Unreachable(text) if text.contains("in doubt")), "{error}");
    let error = world.observe(argv(&["true"])).await.unwrap_err();
    assert!(matches!(error, CallError::Unreachable(_)), "{error}");
    server.start();
    assert_eq!(world.text(argv(&["echo", "two"])).await, "two\n");
    assert!(ssh.connections.load(Ordering::Relaxed) >= 3);
    let _ = Process::new("pkill").args(["-f", &format!("^sleep {seconds}")]).status();
}

#[tokio::test]
async fn a_reboot_is_over_when_the_boot_id_is_another() {
    let lab = Lab::new();
    let boot_id = lab.write("boot_id", "first-boot\n");
    // "Rebooting" changes the boot id some seconds later.
    let systemctl = format!(
        "#!/bin/sh\n[ \"$1\" = reboot ] || exit 1\n(sleep 3; echo second-boot >{}) >/dev/null 2>&1 &\n",
        boot_id.display()
    );
    let stand_in = lab.write("bin/systemctl", &systemctl);
    fs::set_permissions(stand_in, fs::Permissions::from_mode(0o755)).unwrap();
    let server = lab.server_with(&format!(
        "SetEnv PATH={}:/usr/bin:/bin HOME={}",
        lab.path("bin").display(),
        lab.path("home").display()
    ));
    lab.write("home/.bashrc", &format!("PATH={}:/usr/bin:/bin\n", lab.path("bin").display()));
    let ssh = Ssh {
        endpoint: lab.endpoint(&server),
        options: lab.options(),
        by: Become::None,
        connections: AtomicU32::new(0),
    };
    let (ssh, file) = (Arc::new(ssh), boot_id.display().to_string());
    let backend = move || MachineBackend::new(ssh.clone(), Arc::new(LocalTransport::new(None))).with_boot_id(&file);
    let world = World::of(tempfile::tempdir().unwrap(), backend);
    let write = |timeout_ms| WriteOp::Ssh(SshWrite::Reboot { timeout_ms });
    let answer = world.backend.write(&node(), &write(60_000), &Prior::None, &world.ctx).await.unwrap();
    let Answer::Outcome(Outcome::Done(output)) = answer else { panic!("{answer:?}") };
    assert_eq!(output.stdout.0, b"second-boot\n");
    fs::write(lab.path("bin/systemctl"), "#!/bin/sh\nexit 0\n").unwrap();
    let error = world.backend.write(&node(), &write(3_000), &Prior::None, &world.ctx).await.unwrap_err();
    assert!(matches!(&error, CallError::TimedOut(text) if text.contains("still runs as before")), "{error}");
    let error = world.backend.write(&Target::Controller, &write(3_000), &Prior::None, &world.ctx).await.unwrap_err();
    assert!(matches!(error, CallError::Invalid(_)));
}
