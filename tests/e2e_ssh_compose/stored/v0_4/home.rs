//! A home that `init` has set up: `nas` saves to `vault`, and `pi` runs the jobs and keeps the second copy.
//!
//! Its files and its signed description have the machines' addresses and host keys. So each machine of the lab gets the
//! stored key, and a second address that is the same in every lab. The laptop uses the network of a further machine.

use std::process::Command;

use runbook_tests::{
    DockerHost, DockerLab, Fixture, LOGIN_FREE, MachineSpec, Outcome, SshHost, System, TestEnv, behind,
    cheapen_restic_key, create_restic_repository, shared_cache,
};
use serde_json::Value;

use super::{SERVICE, backup_ids, json, list, make_image, snapshot_ids};
use crate::evening::sh;
use crate::house::{House, PASSWORD};
use crate::lives::home::{CHECK, COPY, FIRST, PULL, SAVE};

const HOME: Fixture = Fixture("0.4.0/home");

#[derive(Clone, Copy)]
struct Member {
    name: &'static str,
    name_in_lab: &'static str,
    address: &'static str,
}

const NAS: Member = Member { name: "nas", name_in_lab: "h1", address: "198.18.255.1" };
const PI: Member = Member { name: "pi", name_in_lab: "h2", address: "198.18.255.2" };
const VAULT: Member = Member { name: "vault", name_in_lab: "h3", address: "198.18.255.3" };
const LAPTOP: Member = Member { name: "laptop", name_in_lab: "h4", address: "198.18.255.4" };
const SERVERS: [Member; 3] = [NAS, PI, VAULT];

/// The place of a machine's host key in the fixture.
const HOST_KEY: &str = "etc/ssh/ssh_host_ed25519_key";

/// The reader of the second copy has the same number in every lab, and only the test starts jobs.
const PREPARE_PI: &str = r"
groupadd -g 900 runbook-copy
useradd -r -u 900 -g 900 -m -d /var/lib/runbook-copy -p '*' runbook-copy
mkdir /usr/lib/systemd/system/runbook-.timer.d
printf '[Timer]\nOnCalendar=\nOnActiveSec=9d\n' > /usr/lib/systemd/system/runbook-.timer.d/late.conf
";

const UNITS: &str = "cat /etc/systemd/system/runbook-exec-*.service /etc/systemd/system/runbook-exec-*.timer";

struct StoredHome {
    house: House,
}

impl StoredHome {
    fn start_machines() -> Self {
        let vault: MachineSpec = System::Debian13("restic restic-rest-server apache2-utils").into();
        std::fs::create_dir_all(shared_cache()).expect("it is in the target folder");
        let binds = vec![(shared_cache(), "/var/lib/runbook-jobs/home/.cache".into())];
        let pi = MachineSpec { systemd: true, binds, ..vault.clone() };
        let lab = DockerLab::start_each(&[System::DOCKER.into(), pi, vault, MachineSpec::default()]);
        let home = Self {
            house: House { lab, env: TestEnv::new().var("RESTIC_PASSWORD", PASSWORD), repository: FIRST.into() },
        };
        sh(home.host(PI), PREPARE_PI);
        home
    }

    /// Starts the machines with their stored files. `nas` has only its keys, and the laptop only its SSH files.
    fn open() -> Self {
        let mut home = Self::start_machines();
        for member in SERVERS {
            let host = home.house.lab.ssh_mut().host_mut(member.name_in_lab);
            HOME.open_host_xz(member.name, host);
            sh(
                host,
                &format!("cp /{HOST_KEY} {:?}; cp /{HOST_KEY}.pub {0:?}.pub", host.root().with_file_name("host_key")),
            );
            host.reboot();
        }
        home.connect();
        home
    }

    /// Gives the machines their second addresses, and the laptop its SSH files.
    fn connect(&self) {
        for member in [NAS, PI, VAULT, LAPTOP] {
            sh(
                self.host(member),
                &format!("ip route flush default; ip address replace {}/24 dev eth0", member.address),
            );
        }
        let env = &self.house.env;
        let entry =
            |member: Member| format!("Host {}\n  HostName {}\n  User {LOGIN_FREE}\n", member.name, member.address);
        env.write("../home/.ssh/config", SERVERS.map(entry).concat());
        let known_host = |member: Member| {
            let line = self.host(member).known_hosts_line();
            format!("{} {}", member.address, line.split_once(' ').expect("the key follows the address").1)
        };
        env.write("../home/.ssh/known_hosts", SERVERS.map(known_host).concat());
        std::fs::copy(self.house.lab.identity(), env.home().join(".ssh/id_ed25519")).expect("a home of our own");
    }

    fn host(&self, member: Member) -> &SshHost {
        self.house.lab.host(member.name_in_lab)
    }

    /// Starts Docker, and leaves the laptop's folder empty.
    fn start_docker(&self) -> DockerHost<'_> {
        let docker = self.house.start_nas(NAS.name_in_lab);
        std::fs::remove_file(self.house.env.work().join("hosts.toml")).expect("the house has written it");
        docker
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let laptop = self.host(LAPTOP).machine().pid().to_string();
        behind(&["nsenter", "--target", &laptop, "--net"], &self.house.env.on_laptop(arguments))
    }

    fn run(&self, arguments: &[&str]) -> Outcome {
        Outcome::of(&mut self.command(arguments)).nowhere("hush-")
    }

    /// Returns the output of `status --json`. Once the fixture is some days old, something needs attention.
    fn status(&self, options: &[&str]) -> Value {
        let outcome = self.run(&[&["status", "--json"], options].concat());
        let status = json(&outcome);
        outcome.code(if list(&status["attention"]).is_empty() { 0 } else { 10 });
        status
    }

    fn run_job(&self, name: &str) {
        let unit = format!("runbook-exec-{name}.service");
        sh(self.host(PI), &format!("systemctl start {unit} || ! journalctl -o cat -n 90 -u {unit}"));
    }

    /// Runs restic beside the first repository or the second copy.
    fn restic(&self, folder: &str, arguments: &str) -> String {
        let host = self.host(if folder == COPY { PI } else { VAULT });
        sh(host, &format!("RESTIC_PASSWORD={PASSWORD} restic --no-cache --no-lock -r {folder} {arguments}"))
    }

    fn backups_in(&self, folder: &str) -> String {
        snapshot_ids(&self.restic(folder, "snapshots --json --host nas"))
    }
}

fn state(docker: &DockerHost<'_>) -> String {
    docker.sudo("docker exec notes-app-1 sh -c 'grep -r . /edition /data --exclude=*.film | sort'")
}

/// Returns the entry with this name from a list of `status --json`.
fn named<'a>(entries: &'a Value, name: &str) -> &'a Value {
    list(entries).iter().find(|entry| entry["name"] == name).unwrap_or_else(|| panic!("no {name} in {entries}"))
}

fn job<'a>(status: &'a Value, runbook: &str) -> &'a Value {
    named(&status["jobs"], &format!("runbook-exec-{runbook}"))
}

#[test]
#[ignore = "it writes the fixture, and needs the released program"]
fn store() {
    let home = StoredHome::start_machines();
    for member in SERVERS {
        let host = home.host(member);
        sh(host, &format!("cp {:?} /{HOST_KEY}; cp {0:?}.pub /{HOST_KEY}.pub", host.root().with_file_name("host_key")));
    }
    home.connect();
    create_restic_repository(&home.host(VAULT).path(FIRST), PASSWORD);
    sh(home.host(VAULT), &format!("chown -R {LOGIN_FREE} {FIRST}"));
    sh(home.host(PI), &format!("mkdir -p {COPY}; RESTIC_PASSWORD={PASSWORD} restic -r {COPY} init"));
    cheapen_restic_key(&home.host(PI).path(COPY), PASSWORD);
    let docker = home.start_docker();
    make_image(&docker, "notes", "saved");
    docker.sudo(&format!(
        r#"mkdir -p /srv/notes/data; cd /srv/notes; echo on the first evening > data/first
        echo "services: {{ app: {{ image: notes, {SERVICE}, ./data:/data] }} }}" > compose.yaml; docker compose up -d"#
    ));

    let place = format!("vault:{FIRST}");
    let answers = [
        ("or none [nas pi vault]: ", ""),
        ("[pi:restic] ", place.as_str()),
        ("one: pi? [none] ", "pi"),
        ("[03:00] ", "mon..fri 02:30"),
        ("main] ", ""),
        ("building? [y/n] ", "n"),
        ("here, none? [pi] ", ""),
        ("[sun 06:00] ", ""),
        ("[none] ", ""),
        ("[y/n] ", "y"),
    ];
    let init = home.house.env.command_at_a_terminal(&home.command(&["init"]), &answers).ok();
    let signer = init.stdout.split_whitespace().skip_while(|word| *word != "--signer").nth(1);
    let signer = signer.unwrap_or_else(|| panic!("no signer is named: {init}"));

    // The exclusion is in no runbook, but only in the job and in the description.
    let schedule = ["schedule", "compose-save.toml", "--exec", "--on", "pi", "--yes", "--store-secrets"];
    home.run(
        &[&schedule[..], &["--at", "mon..fri 02:30", "--var", r#"exclude=["/srv/notes/data/long.film"]"#]].concat(),
    )
    .ok();
    home.run(&["schedule", "--update", "--store-secrets"]).ok();
    docker.sudo("echo before the first job > /srv/notes/data/second");
    for job in [SAVE, CHECK, PULL] {
        home.run_job(job);
    }
    let status = json(&home.run(&["status", "--refresh", "--json"]).ok());

    HOME.write("signer.txt", signer);
    HOME.write("notes.txt", &state(&docker));
    HOME.write("backups.txt", &home.backups_in(FIRST));
    HOME.write("copied-backups.txt", &home.backups_in(COPY));
    HOME.write("status.json", &format!("{status:#}\n"));
    // The reserve only holds 8 MB of room, and the next check makes a new one.
    let repository = "--exclude=runbook-reserve srv";
    let jobs =
        "--exclude=runbook-jobs/runbook --exclude=.cache var/lib/runbook* $(find etc/systemd/system -name 'runbook-*')";
    HOME.store_host_xz("nas", home.host(NAS), &format!("{HOST_KEY}* root/.ssh home/*/.ssh"));
    HOME.store_host_xz("pi", home.host(PI), &format!("{jobs} {HOST_KEY}* root/.ssh {repository}"));
    HOME.store_host_xz("vault", home.host(VAULT), &format!("{HOST_KEY}* home/*/.ssh {repository}"));
    HOME.store_laptop_xz(&home.house.env);
}

#[test]
fn status_and_snapshots_read_the_folder_and_both_repositories() {
    let home = StoredHome::open();
    HOME.open_laptop_xz(&home.house.env);
    let status = home.status(&[]);
    let stored: Value = serde_json::from_str(&HOME.read("status.json")).expect("it is JSON");
    for fact in ["backup", "restore"] {
        let time = |status: &Value| named(&status["items"], "notes")[fact]["at"].as_u64();
        assert_eq!(time(&status), Some(time(&stored).expect("0.4.0 knew it")), "{fact}: {status}");
    }
    assert_eq!(list(&status["jobs"]).len(), 4, "{status}");
    assert_eq!(list(&status["repositories"]).len(), 2, "{status}");
    assert!(job(&status, SAVE)["schedule"].to_string().contains("02:30"), "{status}");

    let first = json(&home.run(&["snapshots", "--json"]).ok());
    assert_eq!(backup_ids(&first), HOME.read("backups.txt"));
    let copy = json(&home.run(&["snapshots", "--json", "--repository", "copy"]).ok());
    assert_eq!(backup_ids(&copy), HOME.read("copied-backups.txt"));
}

#[test]
fn the_jobs_keep_their_settings_with_todays_program_and_the_second_copy_continues() {
    let home = StoredHome::open();
    let docker = home.start_docker();
    HOME.open_laptop_xz(&home.house.env);
    home.run(&["exec", "compose-host.toml"]).ok();
    assert_eq!(state(&docker), HOME.read("notes.txt"));

    let units = sh(home.host(PI), UNITS);
    home.run(&["schedule", "--update", "--store-secrets"]).ok();
    assert_eq!(sh(home.host(PI), UNITS), units);
    docker.sudo("cd /srv/notes/data; echo with the new program | tee third long.film");
    home.run_job(SAVE);
    home.run_job(PULL);
    let copied = home.restic(COPY, "ls latest --host nas /srv/notes/data");
    assert!(copied.contains("/third") && !copied.contains("/long.film"), "{copied}");
    // The copy goes on with the same history.
    assert!(home.restic(COPY, "snapshots --json --host nas").contains(r#""night=3""#));
    let status = home.status(&["--refresh"]);
    for name in [SAVE, PULL] {
        assert_eq!(job(&status, name)["last"]["state"], "good", "{status}");
    }
}

#[test]
fn recover_brings_data_runbooks_and_jobs_back_from_the_signed_description() {
    let home = StoredHome::open();
    let docker = home.start_docker();
    // Now only the description knows the jobs.
    sh(home.host(PI), "find /etc/systemd/system -name 'runbook-*' -delete; rm -r /var/lib/runbook-jobs/exec-*");
    let via = format!("{LOGIN_FREE}@{}", VAULT.address);
    let recover = home.command(&["recover", FIRST, "--via", &via, "--signer", &HOME.read("signer.txt")]);
    let answers = [("or none [] ", "nas"), ("stand in for it? [y/n] ", "n"), ("[y/n] ", "y"), ("] ", "")];
    home.house.env.command_at_a_terminal(&recover, &answers).ok();
    assert_eq!(state(&docker), HOME.read("notes.txt"));
    let units = sh(home.host(PI), UNITS);
    assert!(units.contains("Mon..Fri *-*-* 02:30:00") && units.contains("long.film"), "{units}");
    assert!(home.house.env.work().join("home.toml").exists(), "the runbook that belongs to no backup is back, too");
}
