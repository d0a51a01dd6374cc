//! A home's life from a seed: installed jobs with retention, losses that nobody notices, faults, and new machines.
//!
//! The model only knows what has happened. After each night, it holds the program to three promises:
//!
//! 1. If the status is good, a fresh machine gets the last night's data back.
//! 2. The last good copy of an application is never removed or passed over.
//! 3. An ordinary night raises no alarm.

pub(crate) mod home;
mod year;

use std::collections::BTreeMap;
use std::panic::catch_unwind;
use std::time::{Duration, Instant};

use runbook_tests::{LOGIN_FREE, cheapen_restic_key, soak_seeds};

use self::home::{CHECK, COPY, FIRST, Home, PROVE, PULL, SAVE};
use crate::evening::sh;
use crate::house::PASSWORD;
use crate::rng::Rng;

const APPS: [&str; 3] = ["photos", "wiki", "notes"];

/// The least number of nights, in the soak and in an ordinary test run.
const NIGHTS: [usize; 2] = [15, 6];

const RECOVER: [&str; 3] = ["exec", "compose-host.toml", "--abandon"];
const REPAIR: [&str; 5] = ["exec", "repository-check.toml", "--var", "repair=true", "--yes"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Event {
    Ordinary,
    /// A function of `life.sh` destroys an application's data. Two nights later, they are restored or given up.
    Loss(&'static str),
    UnmountedDisk,
    WrongClock,
    DamagedPack,
    NewHost,
    /// One of the three machines loses power during the backup.
    PowerCut(usize),
    /// All timers catch up at once.
    Overlap,
    FullDisk,
    /// The user keeps more nights.
    Edit,
    /// The saved host deletes all that its keys can reach.
    BreakIn,
}

struct Life {
    home: Home,
    rng: Rng,
    nights: usize,
    /// The number and the digest of each application's last good version.
    good: BTreeMap<&'static str, (usize, String)>,
    /// The application that didn't run on its last night.
    stopped: Option<&'static str>,
}

impl Life {
    /// Lets a day pass, on which the `lost` applications lack their data.
    fn day(&mut self, lost: &[&str], clock: &str) {
        self.nights += 1;
        self.home.wait(24 * 60, clock);
        self.stopped.take_if(|_| lost != APPS);
        for app in APPS.into_iter().filter(|app| !lost.contains(app)) {
            self.good.insert(app, (self.nights, self.home.sh(&format!("use {app} {}; digest {app}", self.nights))));
        }
    }

    /// Lets such a day and its night pass.
    fn night(&mut self, lost: &[&str], clock: &str) {
        self.day(lost, clock);
        self.home.job(SAVE, lost.is_empty());
        self.home.job(CHECK, true);
        self.home.job(PULL, true);
        self.assert_status(lost.is_empty());
        [FIRST, COPY].into_iter().for_each(|folder| self.assert_good_copies(folder));
    }

    fn assert_status(&self, is_well: bool) {
        let out = self.home.run(&["status", "--refresh"]).code(if is_well { 0 } else { 10 });
        assert_eq!(out.stdout.starts_with("All is well.\n"), is_well, "{out}");
    }

    fn versions(&self, folder: &str) -> String {
        self.home.restic(folder, "find 'version-*'") + "\n"
    }

    fn assert_good_copies(&self, folder: &str) {
        let found = self.versions(folder);
        for (app, (version, _)) in &self.good {
            assert!(found.contains(&format!("/version-{app}-{version}\n")), "{folder}: {app} {version}: {found}");
        }
    }

    /// Recovers the host, and compares its data. An application that was stopped comes back so, and is started.
    fn recover(&self, repository: &str) {
        let out = self.home.run(&[&RECOVER[..], &["--var", &format!("repository={repository}")]].concat()).ok();
        if let Some(app) = self.stopped {
            self.home.sh(&format!("start {app}"));
        }
        for (app, (_, digest)) in &self.good {
            assert_eq!(&self.home.sh(&format!("digest {app}")), digest, "{app}: {out}");
        }
    }

    /// Plays an event. The night after it is always good.
    fn play(&mut self, event: Event) {
        let app = self.rng.pick(&APPS);
        match event {
            Event::Ordinary => {}
            Event::WrongClock => {
                let clock = self.rng.pick(&["10 years", "20 years ago"]);
                self.night(&[], clock);
            }
            Event::Loss(function) => self.lose(function, app),
            Event::UnmountedDisk => {
                self.home.sh("docker stop photos-app-1; umount /mnt/media; mkdir -p /mnt/media/photos; docker start photos-app-1; date > /mnt/media/photos/new");
                (0..2).for_each(|_| self.night(&["photos"], ""));
                self.home.sh("mount_disk; docker restart photos-app-1");
            }
            Event::DamagedPack => self.damage_packs(),
            Event::NewHost => self.replace_host(app),
            Event::PowerCut(machine) => {
                self.day(&[], "");
                let name = [self.home.nas(), self.home.pi(), self.home.vault()][machine].name().to_owned();
                let (start, delay) = (2 + self.rng.below(3), Duration::from_millis(self.rng.below(900) as u64));
                self.home.cut_power(&name, start, delay);
                self.home.sh("wait_for_database");
                self.home.retry(SAVE);
                assert_eq!(self.home.sh("docker ps -q --filter status=running | wc -l"), "4");
            }
            Event::Overlap => {
                self.day(&[], "");
                [PROVE, SAVE, CHECK, PULL].into_iter().for_each(|name| self.home.start_job(name));
                self.home.retry(PULL);
                [PROVE, SAVE, CHECK].into_iter().for_each(|name| drop(self.home.ended(name, true)));
                self.assert_good_copies(FIRST);
            }
            Event::FullDisk => self.fill_disk(),
            Event::Edit => {
                let oldest = format!("/version-{app}-{}\n", self.nights - 1);
                let was_there = self.versions(FIRST).contains(&oldest);
                self.home.edit_inventory("2 daily", "4 daily");
                self.home.run(&["status"]).code(10).stdout_has("runbook schedule --update");
                self.home.update_jobs();
                self.night(&[], "");
                assert_eq!(self.versions(FIRST).contains(&oldest), was_there);
            }
            Event::BreakIn => self.break_in(),
        }
        self.night(&[], "");
    }

    fn lose(&mut self, function: &str, app: &'static str) {
        self.home.sh(&format!("{function} {app}"));
        self.night(&[app], "");
        // Somebody may stop the application, so that its database isn't dumped any more.
        let verb = self.rng.pick(&["ps", "stop", "down"]);
        self.home.sh(&format!("cd /srv/{app}; docker compose {verb}"));
        self.night(&[app], "");
        if self.rng.percent(30) {
            self.home.sh(&format!("start {app}; wipe {app}; use {app} 0"));
            self.home.run(&["exec", "compose-save.toml", "--yes", "--var", &format!("accept=[{app:?}]")]).ok();
            return;
        }
        self.home.run(&RECOVER).code(1).stderr_has("were suspect");
        self.home.sh(&format!("clear_away {app}"));
        self.stopped = (verb != "ps").then_some(app);
        self.recover("main");
    }

    /// Empties the pack with the top folder of each night. The host's cache still has them.
    fn damage_packs(&self) {
        let trees =
            self.home.restic(FIRST, r#"snapshots --json --tag compose | grep -o '"tree":"[0-9a-f]*' | cut -c 9-"#);
        let packs =
            format!("find --tree --show-pack-id {} | sed -n 's/^Object belongs to pack //p'", trees.replace('\n', " "));
        for pack in self.home.restic(FIRST, &packs).lines() {
            sh(self.home.vault(), &format!("shred --exact -n 0 -z {FIRST}/data/*/{pack}"));
        }
        assert!(self.home.job(CHECK, false).contains("is damaged"));
        self.assert_status(false);
        self.home.run(&REPAIR).ok();
        self.assert_good_copies(FIRST);
    }

    fn fill_disk(&mut self) {
        sh(self.home.vault(), "fallocate -l $(($(df -m --output=avail /srv | tail -n 1) - 40))M /srv/films");
        self.day(&[], "");
        self.home.job(SAVE, true);
        assert!(self.home.job(CHECK, false).contains("make room"));
        sh(self.home.vault(), "for size in 1M 4k 4k; do dd if=/dev/zero bs=$size >> /srv/films || :; sync -f /; done");
        let saved = self.good.clone();
        self.day(&[], "");
        self.home.job(SAVE, false);
        self.assert_status(false);
        sh(self.home.vault(), "rm /srv/films");
        self.good = saved;
        self.assert_good_copies(FIRST);
    }

    fn break_in(&mut self) {
        for (user, host, folder) in [(LOGIN_FREE, self.home.vault(), FIRST), ("runbook-copy", self.home.pi(), COPY)] {
            let (login, all) = (format!("{user}@{}", host.address()), "'*/*/*' '*/*' '*'");
            self.home.sh(&format!(
                "printf -- '-rm {folder}/%s\\n' {all} | sftp -b - {login}; ssh -n {login} sudo rm -r {folder} || :"
            ));
        }
        self.day(&APPS, "");
        [SAVE, PULL].into_iter().for_each(|name| drop(self.home.job(name, false)));
        self.assert_status(false);
        self.home.replace_nas();
        self.recover("copy");
        self.home.run(&[&REPAIR[..], &["--var", "create=true"]].concat()).ok();
        cheapen_restic_key(&self.home.vault().path(FIRST), PASSWORD);
        sh(self.home.vault(), &format!("chown -R {LOGIN_FREE} {FIRST}"));
        self.home.update_jobs();
    }

    fn replace_host(&mut self, app: &str) {
        self.home.replace_nas();
        self.home.update_jobs();
        match self.rng.below(3) {
            // Somebody starts an application before its data are back.
            0 => {
                self.home.sh(&format!("start {app}; wipe {app}"));
                self.night(&APPS, "");
                self.home.sh(&format!("clear_away {app}; rm -r /srv/{app}"));
            }
            // No image arrives, so only the files come back.
            1 => {
                self.home.sh("printf '#!/bin/sh\\n[ $1 != pull ] && [ $1 != load ] && exec /usr/bin/docker \"$@\"\\n' | install /dev/stdin /usr/local/bin/docker");
                self.home.run(&RECOVER).code(1);
                self.home.sh("rm /usr/local/bin/docker");
                self.night(&APPS, "");
            }
            _ => {}
        }
        self.recover("main");
    }

    /// Lets the jobs of an earlier release run, before and after they get this program, and then adds the second copy.
    fn update(&mut self) {
        self.day(&[], "");
        self.home.job(SAVE, true);
        self.home.old_program = None;
        self.home.run(&["status", "--refresh"]).code(10).stdout_has("runbook schedule --update");
        self.home.update_jobs();
        self.day(&[], "");
        self.home.job(SAVE, true);
        self.assert_good_copies(FIRST);
        for name in [SAVE, PROVE, "compose-host"] {
            self.home.run(&["update", &format!("{name}.toml")]).ok();
        }
        self.home.init();
    }
}

#[expect(clippy::print_stderr, reason = "a failure shows the events that led to it")]
fn live(seed: u64, nights: usize) {
    use Event::{
        BreakIn, DamagedPack, Edit, FullDisk, Loss, NewHost, Ordinary, Overlap, PowerCut, UnmountedDisk, WrongClock,
    };

    let (began, home) = (Instant::now(), Home::new(3, "keep = '2 daily'\ncopy_keep = '3 daily'\nimages = 'none'"));
    let mut life = Life { home, rng: Rng::new(seed), nights: 0, good: BTreeMap::new(), stopped: None };
    life.home.old_program = std::env::var_os("RUNBOOK_TEST_OLD_BIN").filter(|_| seed % 5 == 2).map(Into::into);
    life.home.sh("start photos; start wiki; start notes");
    life.day(&[], "");
    life.home.init();
    if life.home.old_program.is_some() {
        life.update();
    }
    let of_data = [Loss("wipe"), Loss("encrypt"), UnmountedDisk, DamagedPack, NewHost, WrongClock, Ordinary];
    let mut events = [of_data, [PowerCut(0), PowerCut(1), PowerCut(2), Overlap, FullDisk, Edit, BreakIn]].concat();
    while life.nights < nights {
        let event = events.swap_remove(life.rng.below(events.len()));
        eprintln!("seed {seed}, after night {} and {:.0?}: {event:?}", life.nights, began.elapsed());
        life.play(event);
    }
    life.home.replace_nas();
    life.recover(["main", "copy"][seed as usize % 2]);
    let kept = life.home.restic(FIRST, "snapshots --json --tag compose").matches("\"short_id\"").count();
    assert!(kept < NIGHTS[0], "retention removes nights");
}

#[test]
fn a_home_keeps_its_data() {
    let (seeds, nights) = soak_seeds().map_or((0..1, NIGHTS[1]), |seeds| (seeds, NIGHTS[0]));
    let failed = Vec::from_iter(seeds.filter(|seed| catch_unwind(|| live(*seed, nights)).is_err()));
    assert!(failed.is_empty(), "these seeds failed (cargo xtask soak lives SEED..NEXT): {failed:?}");
}
