//! `network-controller.toml` and `network-controller-backup.toml`: the UniFi controller moves, dies and comes back. The machines, their systemd and
//! dpkg are real, and what its package installs is a stand-in.

use std::time::Duration;

use runbook_tests::{LOGIN_FREE, Outcome, Renderer, Running, SshLab, TestEnv, tests_dir, wait_until};
use serde_json::{Value, json};

const PASSWORD: &str = "a \"quoted\" one";
const AP: &str = "74:ac:b9:00:00:01";
const SWITCH: &str = "74:ac:b9:00:00:02";

/// Makes the packages, on the NAS, which gives them to the others.
const PACKAGES: &str = r#"
cd /srv/packages
package() { # NAME VERSION DEPENDS
  mkdir -p "$1/DEBIAN"
  printf 'Package: %s\nVersion: %s\nArchitecture: all\nMaintainer: x\nDescription: x\nDepends: %s\n' "$1" "$2" "$3" > "$1/DEBIAN/control"
  dpkg-deb --root-owner-group --build "$1" "$1_${2%%-*}.deb"
}
package mongodb-org-server 7.0.14 dpkg
mkdir -p unifi/usr/lib/unifi unifi/lib/systemd/system unifi/DEBIAN
cp controller unifi/usr/lib/unifi
printf '[Service]\nExecStart=/usr/lib/unifi/controller\n[Install]\nWantedBy=multi-user.target\n' > unifi/lib/systemd/system/unifi.service
printf '#!/bin/sh\nset -e\nmkdir -p /var/lib/unifi\nsystemctl daemon-reload\nsystemctl enable unifi\nsystemctl restart unifi\n' > unifi/DEBIAN/postinst
chmod 755 unifi/DEBIAN/postinst
for version in 8.6.9 9.0.114; do
  echo $version > unifi/usr/lib/unifi/version
  package unifi $version-27919-1 'mongodb-server | mongodb-org-server'
done
systemd-run --unit=packages /usr/bin/python3 -m http.server 8000 --directory /srv/packages
"#;

/// h1 has the controller, h2 may take it, h3 keeps the backups.
struct House {
    lab: SshLab,
    env: TestEnv,
}

impl House {
    fn new() -> Self {
        let lab = SshLab::start_on_lan_with_systemd(3, Renderer::Netplan);
        let it = Self { lab, env: TestEnv::new().var("UNIFI_PASSWORD", PASSWORD) };
        let runbooks = tests_dir().join("../runbooks");
        for name in [
            "network-controller.toml",
            "network-controller/machine.toml",
            "network-controller/controller-devices",
            "network-controller-backup.toml",
            "network-controller-backup/copies.toml",
        ] {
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

        let standin = std::fs::read(tests_dir().join("standins/house/controller")).expect("it is part of the project");
        it.lab.host("h3").machine().put("/srv/packages/controller", standin, 0o755);
        it.sh("h3", PACKAGES);
        let fetch = format!("curl -sf --retry 9 --retry-connrefused http://{}:8000", it.lab.lan().at(3));
        for host in ["h1", "h2"] {
            it.sh(host, &format!("{fetch}/mongodb-org-server_7.0.14.deb > /srv/m.deb; dpkg -i /srv/m.deb"));
            it.sh(host, &format!("echo {AP} {SWITCH} > /srv/reporting"));
        }
        it.data(&json!({ AP: "living room, left" }));
        it.sh("h1", &format!("{fetch}/unifi_9.0.114.deb > /srv/u.deb; dpkg -i /srv/u.deb"));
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

    /// What the controller on h1 knows.
    fn data(&self, devices: &Value) {
        let data = json!({ "version": "9.0.114", "account": ["ann", PASSWORD], "devices": devices });
        self.lab.host("h1").machine().put("/var/lib/unifi/db.json", data.to_string(), 0o600);
    }

    /// The controller there makes its backup, so many days ago, and lists it.
    fn autobackup(&self, host: &str, days: u32) {
        let script = "cd /var/lib/unifi; mkdir -p backup/autobackup; name=$(date -d \"-$0 day\" +autobackup_9.0.114_%Y%m%d_0300_%s042.unf)\n\
                      cp db.json backup/autobackup/$name; cd backup/autobackup\n\
                      for f in *.unf; do printf '\"%s\":{\"version\":\"9.0.114\",\"format\":\"bson\",\"days\":-1,\"size\":%s}\\n' $f $(stat -c %s $f); done |\n\
                      paste -sd , | sed 's/.*/{&}/' > autobackup_meta.json";
        let output = self.lab.host(host).run(&["sh", "-ec", script, &days.to_string()]);
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }

    /// Whether it runs there, and starts with the machine.
    fn state(&self, host: &str) -> String {
        self.sh(host, "systemctl is-active unifi || true; systemctl is-enabled unifi || true").replace('\n', " ")
    }

    fn back_up(&self) -> Outcome {
        self.env.run(&["exec", "--abandon", "network-controller-backup.toml", "--var", "user=ann"]).nowhere("quoted")
    }

    /// What would happen. Nothing does.
    fn plan(&self, more: &[&str]) -> Outcome {
        let args = self.args(more);
        let args: Vec<&str> = args.iter().map(String::as_str).collect();
        let before = (self.state("h1"), self.state("h2"));
        // Nobody is asked.
        let plan = self.env.run(&[&["plan"], &args[2..3], &args[5..]].concat()).ok();
        assert_eq!((self.state("h1"), self.state("h2")), before);
        plan
    }

    fn args(&self, more: &[&str]) -> Vec<String> {
        let package = format!("package=http://{}:8000/unifi_VERSION.deb", self.lab.lan().at(3));
        let all = ["exec", "--abandon", "network-controller.toml", "--approve", "controller/dead=it is off"];
        let all = [&all[..], &["--var", "user=ann", "--var", &package], more].concat();
        all.into_iter().map(str::to_owned).collect()
    }

    /// Somebody is asked to restore the file, which is at hand, and does.
    fn restored_by_hand(&self, running: Running, file: &str, said: &str) {
        let asked = || {
            let journal = std::fs::read_to_string(self.env.last_run().join(runbook_model::journal::FILE));
            journal.is_ok_and(|text| text.contains(file) && text.contains(said))
        };
        wait_until("a person is asked", Duration::from_secs(240), asked);
        let (file, address) = (self.env.home().join(file).display().to_string(), self.lab.lan().at(2));
        let upload = ["curl", "-skf", "--data-binary", &format!("@{file}"), &format!("https://{address}:8443/upload")];
        drop(self.env.other(&upload).ok());
        drop(running.wait().ok().nowhere("quoted"));
    }

    fn exec(&self, more: &[&str]) -> Outcome {
        self.env.run(&self.args(more).iter().map(String::as_str).collect::<Vec<_>>()).nowhere("quoted")
    }
}

#[test]
fn the_controller_moves_with_its_data_and_its_backup_follows() {
    let house = House::new();
    house.back_up().ok();
    house.back_up().ok().stdout_has(" 0 changed,");
    assert_eq!(house.sh("h3", "cat /srv/backup/unifi/devices"), format!("{AP} 1 living room, left"));
    // It runs where it is to run.
    house.exec(&[]).ok();
    house.exec(&[]).ok().stdout_has(" 0 changed,");

    house.plan(&["--var", "on=h2"]).stdout_has("stop unifi").stdout_has("fetch http").nowhere("quoted");
    let step = ["left", "installed", "data", "started"][std::process::id() as usize % 4];
    let args = house.args(&["--var", "on=h2"]);
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    house.env.cut_and_resume(&args, &format!("controller/{step}"));
    assert_eq!((house.state("h1"), house.state("h2")), ("inactive disabled".into(), "active enabled".into()));
    assert_eq!(house.sh("h2", "cat /var/lib/unifi/db.json"), house.sh("h1", "cat /var/lib/unifi/db.json"));
    // It doesn't work there, though it has been in use.
    house.sh("h2", "echo >> /var/lib/unifi/db.json");
    house.env.run(&["undo"]).ok();
    assert_eq!((house.state("h1"), house.state("h2")), ("active enabled".into(), "inactive".into()));
    // The laptop dies before the data have arrived, and somebody begins anew.
    let killed = house.env.run(&[&args[..], &["--drill-kill", "controller/data"]].concat());
    assert_eq!(killed.signal, Some(9), "{killed}");
    house.exec(&["--var", "on=h2"]).ok();
    assert_eq!(house.sh("h2", "cat /var/lib/unifi/db.json"), house.sh("h1", "cat /var/lib/unifi/db.json"));
    house.exec(&[]).ok().stdout_has(" 0 changed,");

    // The next backup comes from there, whatever the machine that it left still has.
    house.autobackup("h2", 0);
    let newest = house.sh("h2", "ls /var/lib/unifi/backup/autobackup/*.unf | tail -n 1 | xargs basename");
    house.back_up().ok();
    assert_eq!(house.sh("h3", "ls /srv/backup/unifi/*.unf | tail -n 1 | xargs basename"), newest);

    // Somebody starts the earlier one.
    house.sh("h1", "systemctl start unifi; until curl -sk https://127.0.0.1:8443/status; do sleep 0.1; done");
    house.exec(&[]).code(1).stderr_has("h1 and h2 have a controller each");
    house.back_up().code(1).stderr_has("exactly one machine must run the controller, not h1 and h2");
    // After the next power cut, there would be two again.
    house.sh("h1", "systemctl stop unifi; systemctl enable unifi");
    house.exec(&[]).ok();
    assert_eq!((house.state("h1"), house.state("h2")), ("inactive disabled".into(), "active enabled".into()));
    // A controller that makes no backups any more is no secret.
    house.sh("h2", "cd /var/lib/unifi/backup/autobackup; rm *.unf");
    house.autobackup("h2", 3);
    house.back_up().code(1).stderr_has("the newest backup on h2 is 3 days old");
}

#[test]
fn a_dead_machines_controller_comes_back_from_its_newest_backup() {
    let house = House::new();
    house.back_up().ok();
    // A device that came after the backup.
    house.data(&json!({ AP: "living room, left", SWITCH: "new switch" }));
    house.back_up().ok();
    let newest = house.sh("h3", "ls /srv/backup/unifi/*.unf | tail -n 1 | xargs basename");

    // It doesn't let anybody in, but lives.
    house.sh("h1", "systemctl stop lab");
    let here = ["--var", "on=h2"];
    house.exec(&here).code(1).stderr_has("network-controller is alive");
    assert_eq!(house.state("h2"), "inactive");
    house.sh("h1", "ip link set eth0 down");
    house.exec(&[&here[..], &["--var", "version=8.6.9"]].concat()).code(1).stderr_has("needs version 9.0.114");

    let day = newest.split('_').nth(2).expect("the third part of its name");
    let day = format!("{}-{}-{}", &day[..4], &day[4..6], &day[6..]);
    drop(house.plan(&here).stdout_has(&newest).stdout_has(&format!("It's of {day}")).nowhere("quoted"));
    let args = house.args(&here);
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let killed = house.env.run(&[&args[..], &["--drill-kill", "controller/installed"]].concat());
    assert_eq!(killed.signal, Some(9), "{killed}");
    let running = house.env.start(&["resume"]);
    house.restored_by_hand(running, &newest, "adopt them again afterwards: new switch");
    assert_eq!(house.state("h2"), "active enabled");
    assert_eq!(house.sh("h2", "dpkg-query -W -f '${Version}' unifi; apt-mark showhold"), "9.0.114-27919-1unifi");
    house.exec(&[]).ok().stdout_has(" 0 changed,");

    // It works, and somebody wants the settings of last night back.
    house.sh("h2", "sed -i 's/living room/spoilt/' /var/lib/unifi/db.json");
    let args = house.args(&["--var", "restore=true"]);
    let running = house.env.start(&args.iter().map(String::as_str).collect::<Vec<_>>());
    house.restored_by_hand(running, &newest, "adopt them again afterwards: new switch");
    assert!(house.sh("h2", "cat /var/lib/unifi/db.json").contains("living room, left"));
    assert!(house.sh("h2", "cat /var/lib/unifi.before-*/db.json").contains("spoilt"));
}
