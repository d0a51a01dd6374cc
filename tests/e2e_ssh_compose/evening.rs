//! A first evening at a terminal: from an empty folder to a nightly backup, and then to a restore on another host.
//!
//! The Docker host `nas` saves to `vault`, which is behind the jump host `pi`. `pi` is always on, and runs the jobs.

use std::path::Path;

use runbook_tests::{
    DockerLab, LOGIN_PASSWORD, MachineSpec, SshHost, System, TestEnv, install_programs, lend_plugins_to_jobs,
};

use crate::forms::set_up;
use crate::house::{House, PASSWORD};
use crate::lives::home::{CHECK, FIRST, Home, SAVE};

const SUDO_PASSWORD: &str = runbook_tests::PASSWORD;

pub(crate) fn sh(host: &SshHost, script: &str) -> String {
    let output = host.run(&["sh", "-ec", script]);
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{script}: {stdout}{}", String::from_utf8_lossy(&output.stderr));
    stdout.trim().to_owned()
}

/// Writes the SSH files of a person who has logged in to all machines before. `nas` is the lab's name for that one.
fn write_ssh_files(house: &House, nas: &str) {
    let (folder, address) = (house.env.home().join(".ssh"), |name: &str| house.lab.host(name).address());
    let config = format!(
        "Host nas\n  HostName {}\nHost pi pihole\n  HostName {}\nHost vault\n  HostName {}\n  ProxyJump pi\n\
         Host *\n  User {LOGIN_PASSWORD}\n  IdentityFile {}\n",
        address(nas),
        address("h2"),
        address("h3"),
        house.lab.identity().display()
    );
    let known = ["h1", "h2", "h3", "h4"].map(|name| house.lab.host(name).known_hosts_line());
    std::fs::create_dir_all(&folder).expect("a home of our own");
    std::fs::write(folder.join("config"), config).expect("a home of our own");
    std::fs::write(folder.join("known_hosts"), known.concat()).expect("a home of our own");
}

/// Lists the files below a folder that have one of the passwords in them.
fn files_with_passwords(env: &TestEnv, folder: &Path) -> String {
    env.other(&["grep", "-rlF", "-e", PASSWORD, "-e", SUDO_PASSWORD, &folder.to_string_lossy()]).stdout
}

#[test]
fn one_command_leads_to_a_nightly_backup_that_comes_back_on_another_host() {
    let with_systemd = MachineSpec { systemd: true, ..MachineSpec::default() };
    let machines = [System::DOCKER.into(), with_systemd, MachineSpec::default(), System::DOCKER.into()];
    let house = House::of(DockerLab::start_each(&machines), TestEnv::new());
    let (env, pi, vault) = (&house.env, house.lab.host("h2"), house.lab.host("h3"));
    // Docker's own packages have a newer runc than Debian's, which starts itself in another way.
    install_programs(house.lab.host("h1"), "runc", &["runc"]);
    let docker = house.start_nas("h1");
    let oracle = set_up(&docker, &["web"]);
    std::fs::remove_file(env.work().join("hosts.toml")).expect("the house has written it");
    write_ssh_files(&house, "h1");
    lend_plugins_to_jobs(pi);
    // Root has made this file, and has left it in its own group.
    sh(vault, &format!("cd ~{LOGIN_PASSWORD}; mkdir .ssh; touch .ssh/authorized_keys; chown -R {LOGIN_PASSWORD} .ssh"));

    let passwords = [
        ("password for sudo on nas: ", SUDO_PASSWORD),
        ("password for sudo on pi: ", SUDO_PASSWORD),
        ("password of the repository ($restic_password): ", PASSWORD),
    ];
    let answers = [
        ("or none [nas pi vault]: ", ""),
        ("[y/n] ", "y"),
        ("[pi:restic] ", "vault:restic"),
        ("password of the repository: ", PASSWORD),
        ("password again: ", PASSWORD),
        ("here, none? [pi] ", ""),
        ("[03:00] ", "mon..fri 02:30"),
        ("[sun 06:00] ", ""),
        ("[none] ", ""),
    ];
    let out = env.at_a_terminal(&["init"], &[&answers[..], &passwords].concat()).ok();
    let out = out.stdout_has("nas    runs Docker").stdout_has("saved, proven and scheduled").nowhere(PASSWORD);
    for question in ["for sudo on nas", "for sudo on pi", "Password of the repository", "Store them?"] {
        assert_eq!(out.stdout.matches(question).count(), 1, "{question}: {out}");
    }

    env.run(&["status"]).ok().stdout_has("All is well.\n").stdout_has("repository main");

    // The passwords are only where the jobs need them.
    assert_eq!(files_with_passwords(env, env.dir()), "");
    let holders = format!("grep -rlF {PASSWORD} /etc/systemd /var/lib/runbook-jobs | sort | xargs stat -c '%a %U %n'");
    let secrets = |job: &str| format!("600 root /var/lib/runbook-jobs/exec-{job}/secrets.json");
    assert_eq!(sh(pi, &holders), ["compose-prove", "compose-save", "repository-check"].map(secrets).join("\n"));
    // The key of the Docker host opens nothing but SFTP on the server, and nothing but the way there on the jump host.
    let server = format!("{LOGIN_PASSWORD}@{}", vault.address());
    for target in [server.as_str(), "runbook-pi"] {
        assert_eq!(docker.sudo(&format!("ssh -nT {target} 'echo $((6 * 7))' 2> /dev/null | grep -c 42 || :")), "0");
    }

    // A night, as the timer starts it.
    let timers = sh(pi, "systemctl show -p ActiveState -p TimersCalendar 'runbook-exec-compose-*.timer'");
    assert!(
        timers.matches("ActiveState=active").count() == 2 && timers.contains("Mon..Fri *-*-* 02:30:00"),
        "{timers}"
    );
    docker.sh("echo after the evening > /srv/web/html/late");
    sh(pi, "systemctl start runbook-exec-compose-save.service || ! journalctl -u runbook-exec-compose-save.service");
    let ready = env.at_a_terminal(&["ready", "compose-host.toml"], &passwords).ok();
    let stack = ready.stdout.split("stack web on nas").nth(1).unwrap_or_default();
    assert!(ready.stdout.contains("= stack web on nas") && stack.contains("test restore"), "{ready}");

    // The host dies, and a new one takes its place in ~/.ssh/config.
    drop(docker);
    let hosts = std::fs::read(env.work().join("hosts.toml")).expect("init has written it");
    let new = house.start_nas("h4");
    env.write("hosts.toml", hosts);
    write_ssh_files(&house, "h4");
    env.at_a_terminal(&["ready", "compose-host.toml"], &passwords).code(10).stdout_has("--access");
    env.at_a_terminal(&["init", "--access"], &passwords).ok();
    env.at_a_terminal(&["exec", "compose-host.toml"], &passwords).ok();
    oracle.assert_whole(&new);
    assert_eq!(new.sh("cat /srv/web/html/late"), "after the evening");
}

#[test]
fn setting_up_again_keeps_the_settings_of_the_jobs() {
    let home = Home::new(0, "keep = '1 daily'\nimages = 'none'");
    home.sh("start notes; use notes 0");
    home.init();
    home.sh("date > /srv/notes/data/film");
    let schedule = r#"schedule compose-save.toml --exec --on pi --yes --store-secrets --at yearly --notify true --var exclude=["*film"] --var keep="#;
    home.run(&Vec::from_iter(schedule.split(' '))).ok();
    let units = || sh(home.pi(), "cat /etc/systemd/system/runbook-exec-compose-*.[st]*[er]");
    (0..3).for_each(|_| drop(home.job(SAVE, true)));
    let before = units();
    // As after an update from 0.3.0, the check has no job yet.
    sh(home.pi(), "systemctl disable --now runbook-exec-compose-save.timer; rm -r /etc/systemd/system/*-check.*");
    let forget = format!("grep -rl --include 'job-*' {CHECK} {:?} | xargs rm", home.house.env.dir());
    home.house.env.other(&["sh", "-c", &forget]).ok();

    home.init();
    assert_eq!(units(), before);
    sh(home.pi(), "systemctl is-active runbook-exec-compose-save.timer");
    home.job(SAVE, true);
    home.job(CHECK, true);
    assert_eq!(home.restic(FIRST, "snapshots --json --tag compose").matches("short_id").count(), 6);
    assert!(
        !home.restic(FIRST, "find film").contains("film") && home.restic(FIRST, "find app.log").contains("app.log")
    );
}
