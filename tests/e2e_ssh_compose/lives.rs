//! A home's life from a seed: nights with retention, losses that nobody notices, and new machines.
//!
//! The model only knows what has happened. After each night, it holds the program to three promises:
//!
//! 1. If the status is good, a fresh machine gets the last night's data back.
//! 2. The last good copy of an application is never removed or passed over.
//! 3. An ordinary night raises no alarm.

use std::collections::BTreeMap;
use std::panic::catch_unwind;

use runbook_tests::{DockerHost, LAB_REGISTRY, create_restic_repository, programs, seed, soak_seeds};
use serde_json::Value;

use crate::house::{House, PASSWORD, words};
use crate::rng::Rng;

const APPS: [&str; 3] = ["photos", "wiki", "notes"];
const NIGHTS: usize = 15;

/// The number of lives of which an ordinary test run plays one.
const SLICE: u64 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Event {
    Ordinary,
    /// A function of `life.sh` destroys an application's data. Two nights later, they are restored or given up.
    Loss(&'static str),
    UnmountedDisk,
    WrongClock,
    DamagedPack,
    NewHost,
}

struct Life<'a> {
    house: &'a House,
    docker: Option<DockerHost<'a>>,
    rng: Rng,
    machines: usize,
    nights: usize,
    /// The number and the digest of each application's last good version.
    good: BTreeMap<&'static str, (usize, String)>,
    /// The application that didn't run on its last night.
    stopped: Option<&'static str>,
}

impl<'a> Life<'a> {
    fn docker(&self) -> &DockerHost<'a> {
        self.docker.as_ref().expect("there is a host")
    }

    fn sh(&self, script: &str) -> String {
        self.docker().sudo(&format!("REGISTRY={LAB_REGISTRY}\n{}\n{script}", include_str!("life.sh")))
    }

    /// Replaces the host by a fresh machine, whose restic takes the time from /run/time.
    fn new_machine(&mut self) {
        (self.docker, self.machines) = (None, self.machines + 1);
        let name = format!("h{}", self.machines);
        self.docker = Some(self.house.start_nas(&name));
        let dated = r#"[ "$1" != backup ] || [ ! -e /run/time ] || set -- "$@" --time "$(cat /run/time)""#;
        let restic = format!("#!/bin/sh\n{dated}\nexec {:?} \"$@\"\n", programs("restic").join("bin/restic"));
        self.house.lab.host(&name).machine().put("/usr/local/bin/restic", restic, 0o755);
        self.sh("mount_disk");
    }

    /// Returns the status's verdict on the host's `backup` or its `restore`.
    fn status(&self, fact: &str) -> Value {
        let status: Value =
            serde_json::from_str(&self.house.env.run(&["status", "--json"]).stdout).expect("it is JSON");
        status["items"][0][fact]["state"].clone()
    }

    /// Lets a day and a night pass, in which the `lost` applications lack their data.
    fn night(&mut self, lost: &[&str], clock: &str, inputs: &[&str]) {
        self.nights += 1;
        self.stopped.take_if(|_| lost != APPS);
        for app in APPS.into_iter().filter(|app| !lost.contains(app)) {
            self.good.insert(app, (self.nights, self.sh(&format!("use {app} {}; digest {app}", self.nights))));
        }
        self.sh(&format!("date -d '{} days ago {clock}' '+%F %T' > /run/time", 40 - self.nights));
        let arguments = self.house.arguments("exec", "compose-save", &[inputs, &["keep=2 daily"]].concat());
        self.house.env.run(&[&words(&arguments)[..], &["--yes"]].concat()).code(i32::from(!lost.is_empty()));
        self.sh("rm /run/time");
        assert_eq!(self.status("backup"), if lost.is_empty() { "good" } else { "bad" });
        let found = self.house.restic(self.docker(), "find 'version-*'");
        for (app, (version, _)) in &self.good {
            assert!(
                found.lines().any(|it| it.ends_with(&format!("/version-{app}-{version}"))),
                "{app} {version}: {found}"
            );
        }
    }

    /// Recovers the host, and compares its data. An application that was stopped comes back so, and is started.
    fn recover(&self) {
        let out = self.house.exec("compose-host", &[]).ok();
        if let Some(app) = self.stopped {
            self.sh(&format!("start {app}"));
        }
        for (app, (_, digest)) in &self.good {
            assert_eq!(&self.sh(&format!("digest {app}")), digest, "{app}: {out}");
        }
    }

    fn play(&mut self, event: Event) {
        let app = self.rng.pick(&APPS);
        match event {
            Event::Ordinary => self.night(&[], "", &[]),
            Event::WrongClock => {
                let clock = self.rng.pick(&["10 years", "20 years ago"]);
                self.night(&[], clock, &[]);
            }
            Event::Loss(function) => {
                self.sh(&format!("{function} {app}"));
                self.night(&[app], "", &[]);
                // Somebody may stop the application, so that its database isn't dumped any more.
                let verb = self.rng.pick(&["ps", "stop", "down"]);
                self.sh(&format!("cd /srv/{app}; docker compose {verb}"));
                self.night(&[app], "", &[]);
                if self.rng.percent(30) {
                    self.sh(&format!("start {app}; wipe {app}"));
                    return self.night(&[], "", &[&format!("accept=[{app:?}]")]);
                }
                self.house.exec("compose-host", &[]).code(1).stderr_has("were suspect");
                self.sh(&format!("clear_away {app}"));
                self.stopped = (verb != "ps").then_some(app);
                self.recover();
            }
            Event::UnmountedDisk => {
                self.sh("docker kill photos-app-1; umount /mnt/media; mkdir -p /mnt/media/photos; docker start photos-app-1; date > /mnt/media/photos/new");
                (0..2).for_each(|_| self.night(&["photos"], "", &[]));
                self.sh("mount_disk; docker restart photos-app-1");
            }
            Event::DamagedPack => self.damage_a_pack(),
            Event::NewHost => self.replace_host(app),
        }
    }

    /// Empties the pack with the top folder of each snapshot. The host's cache still has them.
    fn damage_a_pack(&mut self) {
        self.sh("cd /mnt/backup; cp -a restic whole");
        let trees = "for tree in $(restic snapshots --json | grep -o '\"tree\":\"[0-9a-f]*' | cut -c 9-); do\n\
             restic find --tree --show-pack-id $tree; done | sed -n 's/^Object belongs to pack //p'";
        self.sh(&format!(
            "export RESTIC_PASSWORD={PASSWORD} RESTIC_REPOSITORY=/mnt/backup/restic RESTIC_CACHE_DIR=/var/cache/restic\n\
             for pack in $({trees}); do shred --exact -n 0 -z /mnt/backup/restic/data/*/$pack; done"
        ));
        self.house.exec("compose-prove", &[]).code(1);
        self.sh("cd /mnt/backup; cp -a whole/data restic/; rm -r whole");
        self.night(&[], "", &[]);
        assert_eq!(self.status("restore"), "bad");
        let ready = self.house.env.run(&words(&self.house.arguments("ready", "compose-host", &[])));
        assert_ne!(ready.stdout_has("none has passed since").code, Some(0));
    }

    fn replace_host(&mut self, app: &str) {
        self.new_machine();
        match self.rng.below(3) {
            // Somebody starts an application before its data are back.
            0 => {
                self.sh(&format!("start {app}; wipe {app}"));
                self.night(&APPS, "", &[]);
                self.sh(&format!("clear_away {app}; rm -r /srv/{app}"));
            }
            // No image arrives, so only the files come back.
            1 => {
                self.sh("printf '#!/bin/sh\\n[ $1 != pull ] && [ $1 != load ] && exec /usr/bin/docker \"$@\"\\n' | install /dev/stdin /usr/local/bin/docker");
                self.house.exec("compose-host", &[]).code(1);
                self.sh("rm /usr/local/bin/docker");
                self.night(&APPS, "", &[]);
            }
            _ => {}
        }
        self.recover();
    }
}

#[expect(clippy::print_stderr, reason = "a failure shows the events that led to it")]
fn live(seed: u64) {
    let house = House::without_repository(3);
    create_restic_repository(&house.repository_folder(), PASSWORD);
    let mut life = Life {
        house: &house,
        docker: None,
        rng: Rng::new(seed),
        machines: 0,
        nights: 0,
        good: BTreeMap::new(),
        stopped: None,
    };
    life.new_machine();
    life.sh("start photos; start wiki; start notes");
    life.play(Event::Ordinary);
    let rare = [Event::Loss("wipe"), Event::Loss("encrypt"), Event::UnmountedDisk, Event::DamagedPack, Event::NewHost];
    let mut events = [&rare[..], &[Event::WrongClock; 2], &[Event::Ordinary; 7]].concat();
    while life.nights < NIGHTS {
        let event = events.swap_remove(life.rng.below(events.len()));
        eprintln!("seed {seed}, after night {}: {event:?}", life.nights);
        life.play(event);
    }
    life.new_machine();
    life.recover();
    let nights = house.restic(life.docker(), "snapshots --json --tag compose");
    assert!(nights.matches("\"short_id\"").count() < life.nights, "retention removes nights");
}

#[test]
fn a_home_keeps_its_data() {
    let own = seed() as u64 % SLICE;
    let seeds = soak_seeds().unwrap_or(own..own + 1);
    let failed = Vec::from_iter(seeds.filter(|seed| catch_unwind(|| live(*seed)).is_err()));
    assert!(failed.is_empty(), "these seeds failed (cargo xtask soak lives SEED..NEXT): {failed:?}");
}
