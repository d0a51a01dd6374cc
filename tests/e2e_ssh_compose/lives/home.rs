//! A home whose days pass quickly. `nas` saves to `vault`. `pi` runs the installed jobs, and keeps the second copy.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use runbook_tests::{
    DockerLab, DockerProcesses, LAB_REGISTRY, LOGIN_FREE, MachineSpec, Outcome, SshHost, System, TestEnv,
    cheapen_restic_key, create_restic_repository, programs, shared_cache, wait_until,
};

use crate::evening::sh;
use crate::house::{House, PASSWORD};

pub(crate) const FIRST: &str = "/srv/restic";
pub(crate) const COPY: &str = "/srv/runbook-copy/main";

pub(crate) const SAVE: &str = "compose-save";
pub(crate) const PROVE: &str = "compose-prove";
pub(crate) const CHECK: &str = "repository-check";
pub(crate) const PULL: &str = "repository-copy";

/// The jobs take their clock from /etc/clock, and the test takes the place of the timers that try them again.
const PREPARE_PI: &str = r"
cd /etc/systemd/system
mkdir runbook-.service.d runbook-retry-.timer.d
printf '[Service]\nEnvironmentFile=/etc/clock\n' > runbook-.service.d/clock.conf
printf '[Timer]\nOnActiveSec=\nOnActiveSec=9d\n' > runbook-retry-.timer.d/late.conf
echo 'Defaults env_file=/etc/clock' > /etc/sudoers.d/clock
touch /etc/clock
";

/// Dates restic's snapshots by /etc/clock, and counts its starts.
const RESTIC: &str = r#"#!/bin/sh
echo >> /run/starts
case $* in *--time=2001*) ;; backup*) set -- "$@" --time "$(date -f /etc/clock '+%F %T')" ;; esac
"#;

pub(crate) struct Home {
    pub(crate) house: House,
    docker: Option<DockerProcesses>,
    /// The number of the lab's machine that is `nas`.
    nas: usize,
    /// The seconds by which all clocks are ahead.
    ahead: u64,
    /// An earlier release, while the user still has that.
    pub(crate) old_program: Option<PathBuf>,
}

fn faketime() -> String {
    format!("/usr/lib/{}-linux-gnu/faketime", std::env::consts::ARCH)
}

impl Home {
    /// Starts the machines, with some `spares` for `nas`.
    pub(crate) fn new(spares: usize, answers: &str) -> Self {
        let with_disk = |system: System| MachineSpec { disk: true, ..system.into() };
        let vault = with_disk(System::Debian13("restic restic-rest-server apache2-utils"));
        std::fs::create_dir_all(shared_cache()).expect("it is in the target folder");
        let plugins = (shared_cache(), "/var/lib/runbook-jobs/home/.cache".into());
        let pi = MachineSpec {
            systemd: true,
            binds: vec![plugins, (faketime().into(), faketime().into())],
            ..vault.clone()
        };
        let machines = [vec![pi, vault], vec![with_disk(System::DOCKER); spares + 1]].concat();
        let house = House::of(DockerLab::start_each(&machines), TestEnv::new().var("RESTIC_PASSWORD", PASSWORD));
        let mut home = Self { house, docker: None, nas: 3, ahead: 0, old_program: None };

        let other = |host, name| home.house.lab.inventory(host, name).replace("labels = [\"docker\"]\n", "");
        let hosts = [home.entry_of_nas(), other("h1", "pi"), other("h2", "vault")].concat();
        home.house.env.write("hosts.toml", format!("{hosts}\n[answers]\n{answers}\n"));
        create_restic_repository(&home.vault().path(FIRST), PASSWORD);
        sh(home.vault(), &format!("chown -R {LOGIN_FREE} {FIRST}"));
        sh(home.pi(), &format!("{PREPARE_PI} mkdir -p {COPY}; RESTIC_PASSWORD={PASSWORD} restic -r {COPY} init"));
        cheapen_restic_key(&home.pi().path(COPY), PASSWORD);
        home.boot_nas();
        home
    }

    pub(crate) fn pi(&self) -> &SshHost {
        self.house.lab.host("h1")
    }

    pub(crate) fn vault(&self) -> &SshHost {
        self.house.lab.host("h2")
    }

    pub(crate) fn nas(&self) -> &SshHost {
        self.house.lab.host(&format!("h{}", self.nas))
    }

    fn entry_of_nas(&self) -> String {
        self.house.lab.inventory(self.nas().name(), "nas")
    }

    /// Runs a script on `nas`, with the functions of `life.sh`.
    pub(crate) fn sh(&self, script: &str) -> String {
        let output = self.nas().run(&[
            "sh",
            "-ec",
            &format!("REGISTRY={LAB_REGISTRY}\n{}\n{script}", include_str!("../life.sh")),
        ]);
        assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }

    /// Runs restic beside one of the two repositories.
    pub(crate) fn restic(&self, folder: &str, arguments: &str) -> String {
        let host = if folder == COPY { self.pi() } else { self.vault() };
        sh(host, &format!("RESTIC_PASSWORD={PASSWORD} restic --no-cache --no-lock -r {folder} {arguments}"))
    }

    fn boot_nas(&mut self) {
        let hosts = std::fs::read(self.house.env.work().join("hosts.toml")).expect("it was written");
        self.sh("mount_disk; rm -f /usr/local/bin/restic");
        self.docker = self.house.start_nas(self.nas().name()).detach();
        self.house.env.write("hosts.toml", hosts);
        let restic = format!("{RESTIC}exec {:?} \"$@\"\n", programs("restic").join("bin/restic"));
        self.nas().machine().put("/usr/local/bin/restic", restic, 0o755);
        self.wait(0, "");
    }

    /// Replaces `nas` by a fresh machine, and lets that reach the repositories.
    pub(crate) fn replace_nas(&mut self) {
        self.lose_nas();
        self.run(&["init", "--access"]).ok();
    }

    pub(crate) fn lose_nas(&mut self) {
        drop(self.docker.take().map(|it| it.attach(self.nas())));
        let old = self.entry_of_nas();
        self.nas += 1;
        self.edit_inventory(&old, &self.entry_of_nas());
        self.boot_nas();
    }

    pub(crate) fn edit_inventory(&self, old: &str, new: &str) {
        let hosts = std::fs::read_to_string(self.house.env.work().join("hosts.toml")).expect("it was written");
        assert!(hosts.contains(old), "{hosts}");
        self.house.env.write("hosts.toml", hosts.replace(old, new));
    }

    fn clock(&self) -> [(&str, String); 6] {
        let (library, on) = (format!("{}/libfaketimeMT.so.1", faketime()), || "1".to_owned());
        [
            ("LD_PRELOAD", library),
            ("FAKETIME", format!("+{}", self.ahead)),
            ("FAKETIME_ONLY_CMDS", "runbook".to_owned()),
            ("FAKETIME_DONT_FAKE_MONOTONIC", on()),
            ("FAKETIME_DISABLE_SHM", on()),
            ("NO_FAKE_STAT", on()),
        ]
    }

    /// Lets some minutes pass. `error` is that of the clock of `nas`, such as "10 years ago".
    pub(crate) fn wait(&mut self, minutes: u64, error: &str) {
        self.ahead += 60 * minutes;
        let variables = self.clock().map(|(name, value)| format!("{name}={value}\n")).concat();
        std::fs::write(self.pi().path("/etc/clock"), variables).expect("it is on");
        std::fs::write(self.nas().path("/etc/clock"), format!("{} seconds {error}\n", self.ahead)).expect("it is on");
    }

    fn command(&self, args: &[&str]) -> Command {
        let usual = self.house.env.command(args);
        let mut command = Command::new(self.old_program.as_deref().unwrap_or(Path::new(usual.get_program())));
        command.args(args).env_clear().envs(usual.get_envs().filter_map(|(name, value)| Some((name, value?))));
        command.envs(self.clock()).current_dir(self.house.env.work());
        command
    }

    /// Runs a command on the user's computer.
    #[must_use = "say how it is to end"]
    pub(crate) fn run(&self, args: &[&str]) -> Outcome {
        Outcome::of(&mut self.command(args)).nowhere("hush-")
    }

    /// Sets up the backup. No timer is due within the next hours, and the test restore only in a year.
    pub(crate) fn init(&self) {
        let [save, prove] = ["%R", "0 0 %-d %-m *"].map(|form| self.sh(&format!("date -d '6 hours ago' '+{form}'")));
        let place = format!("vault:{FIRST}");
        let answers = [
            ("[pi:restic] ", &*place),
            ("one: pi? [none] ", "pi"),
            ("[03:00] ", &save),
            ("[sun 06:00] ", &prove),
            ("[y/n] ", "y"),
            ("] ", ""),
        ];
        self.house.env.command_at_a_terminal(&self.command(&["init", "--backups"]), &answers).ok();
    }

    pub(crate) fn update_jobs(&self) {
        self.run(&["schedule", "--update", "--store-secrets"]).ok();
    }

    pub(crate) fn start_job(&self, name: &str) {
        sh(self.pi(), &format!("systemctl start --no-block runbook-exec-{name}"));
    }

    pub(crate) fn wait_for_jobs(&self) {
        sh(self.pi(), "timeout 1500 sh -c 'while systemctl list-jobs | grep -q runbook; do sleep 1; done'");
    }

    /// Asserts how a job has ended last, and returns its log if that is a failure.
    pub(crate) fn ended(&self, name: &str, has_succeeded: bool) -> String {
        let has_failed = self.pi().run(&["systemctl", "is-failed", &format!("runbook-exec-{name}")]).status.success();
        let log = || sh(self.pi(), &format!("journalctl --sync; journalctl -o cat -n 90 -u runbook-exec-{name}"));
        assert_ne!(has_failed, has_succeeded, "{name}: {}", log());
        if has_failed { log() } else { String::new() }
    }

    /// Runs a job, as its timer does.
    pub(crate) fn job(&self, name: &str, succeeds: bool) -> String {
        let has_succeeded = self.pi().run(&["systemctl", "start", &format!("runbook-exec-{name}")]).status.success();
        let log = self.ended(name, succeeds);
        assert_eq!(has_succeeded, succeeds, "{name} hasn't started");
        log
    }

    /// Lets the time pass after which a failed job is tried again, which then has to succeed.
    pub(crate) fn retry(&mut self, name: &str) {
        self.wait_for_jobs();
        self.wait(15, "");
        sh(self.pi(), &format!("systemctl start runbook-retry-{name}"));
        self.wait_for_jobs();
        self.ended(name, true);
    }

    /// Starts the backup, and cuts the power of a machine some time after a start of restic.
    pub(crate) fn cut_power(&mut self, machine: &str, start: usize, delay: Duration) {
        self.sh(": > /run/starts");
        [self.nas(), self.pi(), self.vault()].into_iter().for_each(|host| drop(sh(host, "sync -f /")));
        self.start_job(SAVE);
        let starts = || std::fs::read(self.nas().path("/run/starts")).map_or(0, |lines| lines.len());
        wait_until("restic has started", Duration::from_secs(300), || starts() >= start);
        std::thread::sleep(delay);
        let is_nas = machine == self.nas().name();
        if let Some(docker) = self.docker.take_if(|_| is_nas) {
            docker.attach(self.nas()).lose_power();
        }
        self.house.lab.ssh_mut().host_mut(machine).cut_power();
        if is_nas {
            self.boot_nas();
        }
    }
}

impl Drop for Home {
    fn drop(&mut self) {
        drop(self.docker.take().map(|it| it.attach(self.nas())));
    }
}
