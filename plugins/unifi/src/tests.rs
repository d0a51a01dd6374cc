//! Tests of the decisions, on the texts that the scripts print.

use std::time::{Duration, SystemTime};

use runbook_sdk::fake::{self, World};
use runbook_sdk::prelude::*;

use crate::backup::{Backup, DAY};
use crate::controller::Page;
use crate::diagnose::{Diagnosis, Saved, Situation, diagnose};
use crate::facts::{Site, Survey};
use crate::needs::Offers;
use crate::plan::{Origin, Plan};
use crate::version::{Series, Version};
use crate::{devices, install, prove, save};

const NAME: &str = "autobackup_9.0.114_20261120_0300_1795143600017.unf";
const MADE: u64 = 1_795_143_600;
const STATUS: &str = r#"{"meta":{"rc":"ok","up":true,"server_version":"9.0.114"},"data":[]}"#;
const MACHINE: &str = "architecture amd64\nfree 9000000\nmodern-processor\n";

fn fresh(name: &str) -> Site {
    Site::parse(name, &format!("active inactive\nenabled \n{MACHINE}package unifi not-installed ")).unwrap()
}

fn running(name: &str, unifi: &str, mongodb: &str) -> Site {
    let packages = format!("package mongodb-org-server installed {mongodb}\npackage unifi installed {unifi}-27919-1");
    let site = Site::parse(name, &format!("active active\nenabled enabled\n{MACHINE}{packages}\ndata 500000")).unwrap();
    Site { page: Some(Page::Configured(unifi.to_owned())), ..site }
}

fn situation(sites: impl Into<Vec<Site>>) -> Situation {
    let saved = Saved { backup: Backup::named(NAME).unwrap(), size: 64, listed_size: Some(64), devices: Vec::new() };
    Situation {
        survey: Survey { sites: sites.into(), silent: Vec::new() },
        saved: Some(saved),
        devices: Vec::new(),
        now: SystemTime::UNIX_EPOCH + Duration::from_secs(MADE + 40 * DAY),
    }
}

fn decide_on(system: [&str; 3], situation: &Situation, mut with: Value) -> Result<Diagnosis> {
    with["folder"] = json!("/backup");
    diagnose(&serde_json::from_value(with).unwrap(), situation, |_| Ok(Offers::parse(system[0], system[1], system[2])))
}

fn decide(situation: &Situation, with: Value) -> Result<Diagnosis> {
    decide_on(["ubuntu", "24.04", "openjdk-17-jre-headless\nopenjdk-21-jre-headless\nmongodb (none)"], situation, with)
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T>, words: &str) {
    let error = result.unwrap_err();
    assert!(error.message().contains(words), "{error}");
}

#[test]
fn a_controller_that_works_is_left_alone() {
    let Diagnosis { summary, plan } =
        decide(&situation([running("a", "9.0.114", "4.4.29"), fresh("b")]), json!({})).unwrap();
    assert_eq!((summary.as_str(), plan.target.as_str(), plan.data), ("", "a", Origin::Own));
    assert!(plan.stop.is_empty() && !plan.install && !plan.keep);
}

#[test]
fn files_move_only_within_one_series_of_mongodb() {
    for (had, suite, series) in [("7.0.14", "jammy", "7.0"), ("8.0.4", "noble", "8.0")] {
        let plan =
            decide(&situation([running("a", "9.0.114", had), fresh("b")]), json!({ "target": "b" })).unwrap().plan;
        let repository = plan.repository.unwrap();
        assert_eq!((plan.data, repository.suite.as_str(), repository.series.as_str()), (Origin::Files, suite, series));
        assert_eq!(plan.stop, ["a"]);
    }
    for had in ["4.4.29", "1:3.6.9+really3.6.8"] {
        let old = situation([running("a", "9.0.114", had), fresh("b")]);
        assert_refused(decide(&old, json!({ "target": "b" })), "on b the controller gets MongoDB 7.0");
        let Diagnosis { summary, plan } = decide(&old, json!({ "target": "b", "restore": true })).unwrap();
        assert_eq!((plan.data, plan.source.as_str(), plan.backup.as_str()), (Origin::Backup, "a", NAME));
        assert!(summary.contains("the settings of 2026-11-20; later changes are lost"), "{summary}");
    }
    let unknown = situation([Site { mongodb: None, ..running("a", "9.0.114", "7.0.14") }, fresh("b")]);
    assert_refused(decide(&unknown, json!({ "target": "b" })), "an unknown MongoDB");
}

#[test]
fn software_that_does_not_fit_is_refused() {
    let on = |site: Site, system, version: &str| {
        decide_on(system, &Situation { saved: None, ..situation([site]) }, json!({ "version": version }))
    };
    let debian = ["debian", "12", "openjdk-17-jre-headless"];
    assert_refused(on(fresh("b"), debian, "8.0.28"), "works with MongoDB up to 4.4");
    assert_refused(on(fresh("b"), debian, "10.1.85"), "needs Java 25, but apt on b only knows Java 17");
    assert!(on(fresh("b"), ["debian", "12", "openjdk-17-jre-headless\ntemurin-25-jre"], "10.1.85").is_ok());
    let pi = Site { architecture: "arm64".to_owned(), has_modern_processor: false, ..fresh("b") };
    assert_refused(on(pi.clone(), debian, "9.0.114"), "no packages for debian 12 on arm64");
    assert_refused(on(pi.clone(), ["ubuntu", "22.04", ""], "9.0.114"), "processor of b is too old");
    let plan = on(pi.clone(), ["debian", "12", "mongodb 4.4.18"], "8.0.28").unwrap().plan;
    assert!(plan.mongodb && plan.repository.is_none());
    assert!(!on(Site { mongodb: Some(Series(4, 4)), ..pi }, debian, "9.0.114").unwrap().plan.mongodb);
    let with_kernel = |kernel: &[u32]| Site { kernel: kernel.to_vec(), mongodb: Some(Series(8, 0)), ..fresh("b") };
    assert_refused(on(with_kernel(&[7, 0, 0]), debian, "9.0.114"), "MongoDB 8.0 crashes on the kernel of b");
    assert!([[6, 18, 9], [7, 0, 14]].iter().all(|kernel| on(with_kernel(kernel), debian, "9.0.114").is_ok()));
    assert_refused(on(Site { free_kib: 2048, ..fresh("b") }, debian, "9.0.114"), "only 2 MiB are free");
}

#[test]
fn data_never_go_to_an_older_version_and_are_kept_before_an_upgrade() {
    let both = situation([running("a", "9.0.114", "7.0.14"), fresh("b")]);
    for target in ["a", "b"] {
        assert_refused(decide(&both, json!({ "target": target, "version": "8.6.9" })), "which 8.6.9 can't open");
    }
    assert_refused(decide(&both, json!({ "restore": true, "version": "8.6.9" })), "needs version 9.0.114");
    let plan = decide(&both, json!({ "version": "9.1.120" })).unwrap().plan;
    assert!(plan.keep && plan.install && !plan.replaces_data() && plan.stop == ["a"]);
}

#[test]
fn a_controller_that_does_not_answer_keeps_its_data_unless_a_restore_is_asked_for() {
    let silent = situation([Site { page: Some(Page::Silent("503".to_owned())), ..running("a", "9.0.114", "7.0.14") }]);
    let Diagnosis { summary, plan } = decide(&silent, json!({})).unwrap();
    assert_eq!((summary.as_str(), plan.data), ("the controller on a runs, but doesn't work: 503", Origin::Own));
    let plan = decide(&silent, json!({ "restore": true })).unwrap().plan;
    assert!(plan.data == Origin::Backup && plan.keep);
    assert_refused(decide(&Situation { saved: None, ..silent }, json!({ "restore": true })), "no backup in /backup");
}

#[test]
fn there_is_never_a_second_controller() {
    let (a, b) = (running("a", "9.0.114", "7.0.14"), running("b", "9.0.114", "7.0.14"));
    let asleep = |site: &Site| Site { page: None, ..site.clone() };
    for sites in [[a.clone(), b.clone()], [asleep(&a), asleep(&b)]] {
        assert_refused(decide(&situation(sites), json!({})), "a and b have a controller each");
    }
    let Diagnosis { summary, plan } = decide(&situation([asleep(&a), b.clone()]), json!({})).unwrap();
    assert!(plan.disable == ["a"] && summary.contains("on a will no longer start at boot"), "{summary}");

    let mut lost = situation([Site { is_enabled: false, ..asleep(&b) }]);
    lost.survey.silent.push(("a".to_owned(), "no route".to_owned()));
    assert_refused(decide(&lost, json!({})), "`--var on=b`");
    assert_refused(decide(&lost, json!({ "target": "a" })), "a does not answer: no route");
    assert_refused(decide(&lost, json!({ "target": "c" })), "c isn't one of the machines");
    let Diagnosis { summary, plan } = decide(&lost, json!({ "target": "b" })).unwrap();
    assert!(plan.fence == ["a"] && plan.keep && summary.contains("b has the data of a controller"), "{summary}");
    // The silent machine may run a controller, unless another one is seen to.
    for (site, fence) in [(asleep(&b), vec!["a"]), (b, vec![])] {
        lost.survey.sites = vec![site];
        let Diagnosis { summary, plan } = decide(&lost, json!({})).unwrap();
        assert_eq!(plan.fence, fence);
        assert_eq!(summary.contains("the data on b may be old"), !fence.is_empty(), "{summary}");
    }
}

#[test]
fn folders_that_can_not_be_moved_are_refused() {
    let a = running("a", "9.0.114", "7.0.14");
    let linked = situation([Site { is_linked: true, ..a.clone() }, fresh("b")]);
    assert_refused(decide(&linked, json!({ "target": "b" })), "is a link on a");
    assert_refused(decide(&situation([Site { is_mounted: true, ..a }]), json!({ "restore": true })), "or a mount");
    assert_refused(Site::parse("a", ""), "doesn't say whether the controller runs");
}

#[test]
fn a_backup_must_be_whole_and_young_enough() {
    let mut lost = situation([fresh("b")]);
    assert_refused(decide(&lost, json!({ "max_age": "30d" })), "is 40 days old");
    assert!(decide(&lost, json!({ "max_age": "41d" })).is_ok());
    for (size, listed_size) in [(32, Some(64)), (0, None)] {
        lost.saved = lost.saved.map(|saved| Saved { size, listed_size, ..saved });
        assert_refused(decide(&lost, json!({})), "is not whole");
    }
    assert_refused(Backup::named(NAME).unwrap().age(SystemTime::UNIX_EPOCH), "in the future");
}

#[test]
fn names_of_backups_give_version_and_time() {
    // The seconds are those of `date -u -d DAY +%s`.
    for (name, version, day, made) in [
        (NAME, Some(Version(9, 0, 114)), "2026-11-20", MADE),
        ("network_backup_21.11.2023_15-57_v7.4.162.unf", Some(Version(7, 4, 162)), "2023-11-21", 1_700_524_800),
        ("8.6.9-20240301-0300.unf", Some(Version(8, 6, 9)), "2024-03-01", 1_709_251_200),
        ("unifi-2025.01.31.unf", None, "2025-01-31", 1_738_281_600),
    ] {
        assert_eq!(Backup::named(name), Some(Backup { name: name.to_owned(), version, day: day.to_owned(), made }));
    }
    assert_eq!(Backup::named("9.0.114.unf"), None);
}

#[test]
fn pruning_spares_the_backup_that_was_just_copied() {
    let all = ["2026-01-01", "2026-01-02", "2026-01-03"].map(|name| Backup::named(name).unwrap());
    assert_eq!(save::expired(&all, &all[2], 2), [&all[0]]);
    assert_eq!(save::expired(&all[..2], &all[2], 2), [&all[0]]);
    assert_eq!(save::expired(&all, &all[0], 1), [&all[2], &all[1]]);
    assert!(save::expired(&all, &all[2], 0).is_empty());
}

#[test]
fn devices_are_expected_if_the_backup_has_them_and_they_are_still_in_use() {
    let mut lost = situation([fresh("b")]);
    lost.saved =
        lost.saved.map(|saved| Saved { devices: devices::from_text("m1 1 hall\nm2 1 sold\nm3 0 \n"), ..saved });
    lost.devices = devices::from_text("m1 1 hall\nm3 1\nm4 1 new switch\n");
    let plan = decide(&lost, json!({})).unwrap().plan;
    assert!(plan.devices == ["m1"] && plan.missing.ends_with("afterwards: new switch (m4)"), "{plan:?}");

    let complaint = |text| devices::complaint(&plan.devices, &devices::from_text(text), "192.0.2.6");
    assert_eq!(complaint("m1 1 hall"), None);
    assert!(complaint("m1 0 hall").unwrap().contains("hall (m1). They may still look"));
    assert!(complaint("m4 1 new switch").unwrap().contains("doesn't know m1"));
}

/// Runs an action that waits for the controller, on a machine that answers every script in one way.
fn wait_for<I: serde::de::DeserializeOwned>(
    action: fn(I) -> Result<()>,
    machine: fake::Machine,
    more: Value,
) -> Result<Value> {
    let plan = Plan { version: "9.0.114".to_owned(), data: Origin::Backup, ..Plan::default() };
    let mut with = json!({ "plan": plan, "address": "192.0.2.6", "timeout": "5s" });
    with.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    World::new().machine(machine).apply(action, with).outputs
}

#[test]
fn only_a_controller_that_answers_with_its_settings_counts_as_restored() {
    let answers = |text: &str| fake::Machine::new("b").answers(["sh", "**"], text);
    let page = |first: &str, status: &str| answers(&format!("{first}\n{status}"));
    let login = "200 https://127.0.0.1:8443/manage/account/login?redirect=%2Fmanage";
    let machines = || {
        [
            (page(login, STATUS), true),
            (fake::Machine::new("b").fails(["sh", "**"], 7, "curl: (7) Failed to connect"), false),
            (answers(""), false),
            (page(login, r#"{"meta":{"rc":"ok","up":false},"data":[]}"#), false),
            (page("404 https://127.0.0.1:8443/manage", STATUS), false),
            (page("200 https://127.0.0.1:8443/setup/", STATUS), false),
            (page("200 https://127.0.0.1:8443/manage/wizard/", STATUS), false),
        ]
    };
    for (at, (machine, is_restored)) in machines().into_iter().enumerate() {
        let result = wait_for(prove::restore, machine, json!({ "file": NAME, "patience": "5s" }));
        assert_eq!(result.is_ok(), is_restored, "{at}: {result:?}");
    }
    for (at, (machine, is_restored)) in machines().into_iter().enumerate() {
        assert_eq!(wait_for(prove::prove, machine, json!({})).is_ok(), is_restored, "{at}");
    }
    assert_refused(
        wait_for(prove::prove, page(login, &STATUS.replace("9.0.114", "8.6.9")), json!({})),
        "version 8.6.9",
    );
}

#[test]
fn devices_have_to_come_back_after_an_upgrade() {
    let mut home = situation([running("b", "8.6.9", "7.0.14")]);
    home.devices = devices::from_text("m1 1 hall");
    let plan = decide(&home, json!({ "version": "9.0.114" })).unwrap().plan;
    let with_state = |state: u8| {
        let machine = fake::Machine::new("b")
            .answers(["sh", "-c", "*", "page"], format!("200 https://127.0.0.1:8443/manage\n{STATUS}"))
            .answers(["sh", "-c", "*", "devices"], json!({ "data": [{ "mac": "m1", "state": state }] }).to_string());
        wait_for(prove::prove, machine, json!({ "plan": plan, "user": "ann" }))
    };
    assert!(with_state(1).is_ok());
    assert_refused(with_state(0), "don't report to the controller: m1");
}

#[test]
fn the_repository_of_mongodb_is_the_one_for_the_system() {
    let plan = decide_on(["debian", "12", ""], &situation([fresh("b")]), json!({})).unwrap().plan;
    let machine = fake::Machine::new("b").directory("/etc/apt/sources.list.d");
    let mut world = World::new().machine(machine.answers(["sh", "**"], "").answers(["test", "**"], ""));
    assert!(world.apply(install::download, json!({ "plan": plan })).outputs.is_ok());
    let text = world.at("b").text("/etc/apt/sources.list.d/mongodb.sources").unwrap();
    assert!(text.contains("/apt/debian\nSuites: bookworm/mongodb-org/7.0\nComponents: main\n"), "{text}");
}
