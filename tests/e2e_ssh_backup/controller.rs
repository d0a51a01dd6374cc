//! `network-controller.toml` and `network-controller-backup.toml`: the UniFi controller moves, dies and comes back. The machines, their systemd,
//! apt and dpkg are real, and what its package installs is a stand-in.

use std::time::Duration;

use runbook_tests::{LOGIN_FREE, Outcome, Renderer, Running, SshLab, System, TestEnv, tests_dir, wait_until};
use serde_json::{Value, json};

const PASSWORD: &str = "a \"quoted\" one";
const AP: &str = "74:ac:b9:00:00:01";
const SWITCH: &str = "74:ac:b9:00:00:02";

/// The answers to both questions.
const APPROVALS: [&str; 4] = ["--approve", "dead=it is off", "--approve", "stop"];

/// h1 has the controller, h2 may take it, h3 keeps the backups.
struct House {
    lab: SshLab,
    env: TestEnv,
}

impl House {
    fn new() -> Self {
        let lab = SshLab::start_on_lan_with_systemd(3, Renderer::Netplan, System::Debian12);
        let it = Self { lab, env: TestEnv::new().var("UNIFI_PASSWORD", PASSWORD) };
        let runbooks = tests_dir().join("../runbooks");
        for name in ["network-controller.toml", "network-controller-backup.toml"] {
            it.env.write(name, std::fs::read(runbooks.join(name)).expect("it is shipped"));
        }
        let host = |number: u8, label: &str| {
            let name = format!("h{number}");
            let (address, key) = (it.lab.lan().at(number), it.lab.host(&name).fingerprint());
            format!(
                "[hosts.{name}]\naddress = \"{address}\"\nuser = \"{LOGIN_FREE}\"\nbecome = \"sudo\"\nidentity_file = {:?}\n\
                 host_key = \"{key}\"\nlabels = [\"{label}\"]\n",
                it.lab.identity()
            )
        };
        it.env.write("hosts.toml", [host(1, "controller"), host(2, "controller"), host(3, "backup")].concat());

        for host in ["h1", "h2"] {
            for name in ["unifi", "unifi-backup", "unifi-packages"] {
                let text = std::fs::read(tests_dir().join("standins/house").join(name)).expect("it is there");
                it.lab.host(host).machine().put(format!("/srv/packages/{name}"), text, 0o755);
            }
            it.sh(host, &format!("/srv/packages/unifi-packages; echo {AP} {SWITCH} > /srv/reporting"));
        }
        it.data(&json!({ AP: "living room, left" }));
        it.sh("h1", "cd /srv/packages; dpkg -i apt/mongodb*7.0.14.deb apt/temurin*.deb unifi_9.0.114.deb");
        it.wait_for_controller("h1");
        it.autobackup("h1", 2);
        it.autobackup("h1", 1);
        // Copies have another time than what they are copies of.
        it.sh("h1", "cd /var/lib/unifi/backup/autobackup; touch \"$(ls | head -n 1)\"");
        it
    }

    fn sh(&self, host: &str, script: &str) -> String {
        let output = self.lab.host(host).run(&["sh", "-ec", script]);
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{script}: {said}");
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }

    /// Gives the controller on h1 its data.
    fn data(&self, devices: &Value) {
        let data = json!({ "version": "9.0.114", "account": ["ann", PASSWORD], "devices": devices });
        self.lab.host("h1").machine().put("/var/lib/unifi/db.json", data.to_string(), 0o600);
    }

    /// The controller there makes its backup, so many days ago, and lists it.
    fn autobackup(&self, host: &str, days: u32) {
        let script = "cd /var/lib/unifi; mkdir -p backup/autobackup; name=$(date -d \"-$0 day\" +autobackup_9.0.114_%Y%m%d_0300_%s042.unf)\n\
                      /srv/packages/unifi-backup write < db.json > backup/autobackup/$name; cd backup/autobackup\n\
                      for f in *.unf; do printf '\"%s\":{\"version\":\"9.0.114\",\"format\":\"bson\",\"days\":-1,\"size\":%s}\\n' $f $(stat -c %s $f); done |\n\
                      paste -sd , | sed 's/.*/{&}/' > autobackup_meta.json";
        let output = self.lab.host(host).run(&["sh", "-ec", script, &days.to_string()]);
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }

    /// Returns the states of the service on a host, such as "active enabled".
    fn state(&self, host: &str) -> String {
        self.sh(host, "systemctl is-active unifi || true; systemctl is-enabled unifi || true").replace('\n', " ")
    }

    fn back_up(&self) -> Outcome {
        self.env.run(&["exec", "--abandon", "network-controller-backup.toml", "--var", "user=ann"]).nowhere("quoted")
    }

    fn wait_for_controller(&self, host: &str) {
        self.sh(host, "curl -sk --retry 99 --retry-delay 1 --retry-connrefused https://127.0.0.1:8443/status");
    }

    fn assert_states(&self, h1: &str, h2: &str) {
        assert_eq!([self.state("h1"), self.state("h2")], [h1, h2]);
    }

    /// Makes a plan, and checks that it leaves the services alone.
    fn plan(&self, more: &[&str]) -> Outcome {
        let before = (self.state("h1"), self.state("h2"));
        let plan = self.env.run(&[&["plan"], &args(more)[2..]].concat()).ok().nowhere("quoted");
        assert_eq!((self.state("h1"), self.state("h2")), before);
        plan
    }

    /// Somebody is asked to restore the file, which is at hand, and does so on a host.
    fn restore_by_hand(&self, mut running: Running, host: u8, file: &str, said: &str) {
        let mut asked = || {
            let journal = std::fs::read_to_string(self.env.last_run().join(runbook_model::journal::FILE));
            let is_asked = journal.is_ok_and(|text| text.contains(&format!("{file} there.")) && text.contains(said));
            is_asked || !running.is_running()
        };
        wait_until("a person is asked", Duration::from_secs(600), &mut asked);
        let (file, address) = (self.env.home().join(file).display().to_string(), self.lab.lan().at(host));
        let upload = ["curl", "-skf", "--data-binary", &format!("@{file}"), &format!("https://{address}:8443/upload")];
        let uploaded = self.env.other(&upload);
        drop(running.wait().ok().nowhere("quoted"));
        drop(uploaded.ok());
    }

    /// Starts a run, and waits until it's the latest one.
    fn start(&self, more: &[&str]) -> Running {
        let before = self.env.last_run();
        let running = self.env.start(&[&args(more)[..], &APPROVALS].concat());
        wait_until("the run has begun", Duration::from_secs(300), || self.env.last_run() != before);
        running
    }

    fn exec(&self, more: &[&str]) -> Outcome {
        self.env.run(&[&args(more)[..], &APPROVALS].concat()).nowhere("quoted")
    }

    fn newest(&self, host: &str, folder: &str) -> String {
        self.sh(host, &format!("ls {folder}/*.unf | tail -n 1 | xargs basename"))
    }
}

fn args<'a>(more: &[&'a str]) -> Vec<&'a str> {
    let package = "package=http://127.0.0.1:8000/unifi_VERSION.deb";
    [&["exec", "--abandon", "network-controller.toml", "--var", "user=ann", "--var", package], more].concat()
}

#[test]
fn the_controller_moves_with_its_data_and_its_backup_follows() {
    let house = House::new();
    let ready = || house.env.run(&["ready", "network-controller.toml"]);
    ready().code(10).stdout_has("there is no backup");
    house.back_up().ok();
    ready().ok();
    house.back_up().ok().stdout_has(" 0 changed,");
    assert_eq!(house.sh("h3", "cat /srv/backup/unifi/devices"), format!("{AP} 1 living room, left"));
    assert_eq!(house.sh("h3", "stat -c %a /srv/backup/unifi /srv/backup/unifi/*.unf"), "700\n600");

    // Nothing stops without an answer, or for a package that can't be installed.
    let move_to_h2 = ["--var", "on=h2"];
    let process = || house.sh("h1", "systemctl show --property=MainPID unifi");
    let before = process();
    house.plan(&move_to_h2).stdout_has("stop unifi").stdout_has("fetch http");
    house.env.run(&args(&move_to_h2)).code(2).stderr_has("--approve stop");
    house.exec(&["--var", "on=h2", "--var", "version=9.5.21"]).code(1).stderr_has("missing-library");
    assert_eq!(process(), before);

    let step = ["stop", "installed", "data", "started"][runbook_tests::seed() % 4];
    let killed = house.exec(&["--var", "on=h2", "--drill-kill", step]);
    assert_eq!(killed.signal, Some(9), "{killed}");
    house.env.run(&["resume"]).ok();
    house.assert_states("inactive disabled", "active enabled");
    assert_eq!(house.sh("h2", "cat /var/lib/unifi/db.json"), house.sh("h1", "cat /var/lib/unifi/db.json"));
    // It doesn't work there, though it has been in use.
    house.sh("h2", "echo >> /var/lib/unifi/db.json");
    house.env.run(&["undo"]).ok();
    house.assert_states("active enabled", "inactive");
    // The laptop dies before the data have arrived, and somebody begins anew.
    let killed = house.exec(&["--var", "on=h2", "--drill-kill", "data"]);
    assert_eq!(killed.signal, Some(9), "{killed}");
    house.exec(&move_to_h2).ok();
    assert_eq!(house.sh("h2", "cat /var/lib/unifi/db.json"), house.sh("h1", "cat /var/lib/unifi/db.json"));
    house.exec(&[]).ok().stdout_has(" 0 changed,");

    // The next backup comes from there, whatever the machine that it left still has.
    house.autobackup("h2", 0);
    let newest = house.newest("h2", "/var/lib/unifi/backup/autobackup");
    house
        .env
        .run(&["exec", "network-controller-backup.toml", "--var", "keep=1", "--var", "folder=/srv/backup/unifi/"])
        .ok();
    assert_eq!(house.sh("h3", "cd /srv/backup/unifi; ls *.unf*"), newest);

    // Somebody starts the earlier one.
    house.sh("h1", "systemctl start unifi");
    house.exec(&[]).code(1).stderr_has("h1 and h2 have a controller each");
    house.back_up().code(1).stderr_has("exactly one machine must run the controller, not h1 and h2");
    // After the next power cut, there would be two again.
    house.sh("h1", "systemctl stop unifi; systemctl enable unifi");
    house.exec(&[]).ok();
    house.assert_states("inactive disabled", "active enabled");
    // A controller whose backups are cut short, or that makes none any more, is no secret.
    house.sh("h2", &format!("truncate -s 16 /var/lib/unifi/backup/autobackup/{newest}"));
    house.back_up().code(1).stderr_has("on h2 isn't whole");
    house.sh("h2", "cd /var/lib/unifi/backup/autobackup; rm *.unf");
    house.autobackup("h2", 3);
    house.back_up().code(1).stderr_has("the newest backup on h2 is 3 days old");

    // Its files don't fit the MongoDB of h1 any more, so it goes back by way of the backup.
    house.sh("h2", "dpkg -i /srv/packages/apt/mongodb-org-server_4.4.29.deb");
    house
        .exec(&["--var", "on=h1"])
        .code(1)
        .stderr_has("those of MongoDB 4.4, but on h1 the controller gets MongoDB 7.0");
    house.assert_states("inactive disabled", "active enabled");
    house.restore_by_hand(house.start(&["--var", "on=h1", "--var", "restore=true"]), 1, &newest, "will be missing");
    house.assert_states("active enabled", "inactive disabled");

    // An upgrade keeps a copy of the data, and the package is held again.
    house.sh("h1", "rm -r /var/lib/unifi.before-*");
    house.exec(&["--var", "version=9.1.120"]).ok();
    house.sh("h1", "cmp /var/lib/unifi/db.json /var/lib/unifi.before-*/db.json");
    assert_eq!(house.sh("h1", "cat /usr/lib/unifi/version; apt-mark showhold unifi"), "9.1.120\nunifi");
}

#[test]
fn a_dead_machines_controller_comes_back_from_its_newest_backup() {
    let house = House::new();
    house.back_up().ok();
    // A device that came after the backup.
    house.data(&json!({ AP: "living room, left", SWITCH: "new switch" }));
    house.back_up().ok();
    let newest = house.newest("h3", "/srv/backup/unifi");

    // It doesn't let anybody in, but lives.
    house.sh("h1", "systemctl stop lab");
    let here = ["--var", "on=h2"];
    house.exec(&here).code(1).stderr_has("network-controller is alive");
    assert_eq!(house.state("h2"), "inactive");
    house.sh("h1", "ip link set eth0 down");

    let day = newest.split('_').nth(2).expect("the third part of its name");
    let day = format!("{}-{}-{}", &day[..4], &day[4..6], &day[6..]);
    drop(house.plan(&here).stdout_has(&newest).stdout_has(&format!("the settings of {day}")));
    let killed = house.exec(&["--var", "on=h2", "--drill-kill", "installed"]);
    assert_eq!(killed.signal, Some(9), "{killed}");
    house.restore_by_hand(house.env.start(&["resume"]), 2, &newest, "adopt them again afterwards: new switch");
    assert_eq!(house.state("h2"), "active enabled");
    assert_eq!(house.sh("h2", "dpkg-query -W -f '${Version}' unifi; apt-mark showhold unifi"), "9.0.114-27919-1unifi");

    // It works, and somebody wants the settings of last night back. Then the access point stays away.
    house.sh("h2", "sed -i 's/living room/spoilt/' /var/lib/unifi/db.json; : > /srv/reporting");
    let text = std::fs::read_to_string(house.env.work().join("network-controller.toml")).expect("it was written");
    let impatient = text.replace("with.timeout = \"10m\"", "with.timeout = \"1s\"");
    assert_ne!(impatient, text);
    house.env.write("network-controller.toml", impatient);
    let killed = house.exec(&["--var", "restore=true", "--drill-kill", "started"]);
    assert_eq!(killed.signal, Some(9), "{killed}");
    house.sh("h2", "systemctl start unifi");
    let saved = house.sh("h3", "base64 -w 0 /srv/backup/unifi/*.unf");
    house.sh("h2", &format!("echo {saved} | base64 -d | /srv/packages/unifi-backup read > /var/lib/unifi/db.json"));
    house.env.run(&["resume"]).code(1).stderr_has("don't report to the controller: living room, left");
    assert!(house.sh("h2", "cat /var/lib/unifi.before-*/db.json").contains("spoilt"));
    house.env.run(&["undo"]).ok();
    assert_eq!(house.state("h2"), "active enabled");
    assert!(house.sh("h2", "cat /var/lib/unifi/db.json").contains("spoilt"));

    // A run with nothing to change still names the access point, and a copy on the controller's own machine is named.
    house.wait_for_controller("h2");
    house.exec(&[]).ok().stderr_has("don't report to the controller: ");
    let backup = std::fs::read_to_string(house.env.work().join("network-controller-backup.toml"));
    house
        .env
        .write("network-controller-backup.toml", backup.expect("it was written").replace("= \"backup\"", "= \"h2\""));
    house.autobackup("h2", 0);
    house.back_up().ok().stderr_has("h2 runs the controller and keeps its backups");
}

#[test]
fn a_damaged_or_emptied_backup_replaces_no_good_one() {
    let house = House::new();
    let night = |more: &[&str]| {
        house.env.run(&[&["exec", "--abandon", "network-controller-backup.toml", "--var", "keep=1"], more].concat())
    };
    let copies = || house.sh("h3", "sha256sum /srv/backup/unifi/autobackup*.unf");
    let status = || house.env.run(&["status"]);
    night(&[]).ok();
    status().nowhere("no test restore");
    let good = copies();

    house.autobackup("h1", 0);
    let folder = "/var/lib/unifi/backup/autobackup";
    house
        .sh("h1", &format!("printf damage | dd bs=1 seek=300 conv=notrunc of={folder}/{}", house.newest("h1", folder)));
    night(&[]).code(1).stderr_has("doesn't open");
    house.data(&json!({}));
    house.autobackup("h1", 0);
    for _ in 0..2 {
        night(&[]).code(1).stderr_has("has 0 devices");
    }
    status().stdout_has("suspect");
    assert_eq!(copies(), good);

    night(&["--var", "accept=true"]).ok();
    night(&[]).ok();
    status().nowhere("suspect");
    assert_ne!(copies(), good);
}

#[test]
fn init_finds_the_controller_and_copies_its_backup() {
    let house = House::new();
    let (env, lab) = (TestEnv::new(), &house.lab);
    let ssh = env.home().join(".ssh");
    std::fs::create_dir_all(&ssh).expect("a home of our own");
    let hosts = ["h1", "h3"].map(|name| format!("Host {name}\n  HostName {}\n", lab.host(name).address())).concat();
    let config = format!("{hosts}Host *\n  User {LOGIN_FREE}\n  IdentityFile {}\n", lab.identity().display());
    std::fs::write(ssh.join("config"), config).expect("a home of our own");
    std::fs::write(ssh.join("known_hosts"), ["h1", "h3"].map(|name| lab.host(name).known_hosts_line()).concat())
        .expect("ours");

    // The lab's system also has Docker.
    let answers = [
        ("h3]: ", ""),
        ("or none? [h1 h3] ", "none"),
        ("h3 now? [y/n] ", "n"),
        ("unifi on h1 now? [y/n] ", "y"),
        ("between them: ", "h3"),
        ("none? [h1] ", "none"),
    ];
    env.at_a_terminal(&["init"], &answers).ok().stdout_has("UniFi").stdout_has("the backup opens, and has 1 device");
    let newest = "sha256sum \"$(ls *.unf | tail -n 1)\"";
    assert_eq!(
        house.sh("h3", &format!("cd /srv/backup/unifi; {newest}")),
        house.sh("h1", &format!("cd /var/lib/unifi/backup/autobackup; {newest}"))
    );
    env.run(&["plan", "network-controller.toml"]).ok();
}
