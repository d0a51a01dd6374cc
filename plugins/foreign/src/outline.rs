//! Writes the steps that restore and prove a backup.

mod stacks;
mod toml;

use std::collections::{BTreeMap, BTreeSet};

use runbook_sdk::prelude::*;

use self::toml::{Steps, data, literal};
use crate::backup::Access;
use crate::catalog::{Catalog, Snapshot};
use crate::databases::Engine;
use crate::layout::HOME_ASSISTANT_FOLDER;
use crate::paths::{is_in, is_volume, volume_folder};
use crate::selection::{self, Item};
use crate::survey::Survey;
use crate::words::plain;

/// The Compose file with the mounts that a stack's own files don't name.
pub(crate) const ADDED: &str = "runbook-mounts.yaml";

/// The input of the recovery.
const EXISTING: &str = r#"
[inputs.existing]
default = "ask"
description = "If a stack's folder has other data here: ask (stop), keep, or replace (move them aside)"
"#;

pub(crate) fn unanswered(questions: &[String]) -> String {
    format!(
        "These questions are open. Run `runbook inspect` again, at a terminal or with --answer:\n{}",
        questions.join("\n")
    )
}

pub(crate) struct Outline<'a> {
    pub(crate) survey: &'a Survey<'a>,
    pub(crate) catalog: &'a Catalog,
    pub(crate) chosen: &'a [&'a Snapshot],
    pub(crate) name: &'a str,
    /// The packages that read the backup.
    pub(crate) packages: &'a BTreeSet<&'static str>,
    /// The snapshots that the user has chosen.
    pub(crate) access: &'a Access,
    /// The snapshot whose losses the user has accepted.
    pub(crate) accept: &'a str,
}

impl Outline<'_> {
    fn open_questions(&self) -> Vec<String> {
        self.survey.questions.open.iter().map(|it| it.text.clone()).collect()
    }

    fn begin(&self, is_recovery: bool, needs_sqlite: bool) -> Steps {
        let (mut steps, Access { snapshot, pass_over, earlier, .. }) = (Steps::default(), self.access);
        steps.keys(&[
            ("name", literal(self.name)),
            ("by_contents", json!(true)),
            ("accept", literal(self.accept)),
            ("pass_over", data(json!(pass_over))),
        ]);
        if is_recovery {
            steps.keys(&[("snapshot", literal(snapshot)), ("earlier", data(json!(earlier)))]);
        }
        steps.keys(&[("mounted", data(json!(self.survey.mounted(false))))]);
        if is_recovery {
            steps.append(EXISTING);
        }
        if is_recovery && !self.open_questions().is_empty() {
            steps.add(
                "questions",
                "core/assert",
                &[],
                &[("that", json!(false)), ("message", literal(&unanswered(&self.open_questions())))],
            );
        }
        let packages: Vec<&str> = self.packages.iter().copied().chain(needs_sqlite.then_some("sqlite3")).collect();
        if !packages.is_empty() {
            steps.add("tools", "core/package", &[], &[("names", json!(packages))]);
        }
        steps
    }

    /// Returns the names of the series that a recovery reads.
    fn used_series(&self) -> BTreeSet<&str> {
        self.survey.layout.parts.iter().map(|part| self.survey.series[part.series].snapshot.series.as_str()).collect()
    }

    fn series_input(&self) -> Value {
        let used = self.used_series();
        Value::from_iter(used.iter().filter(|_| used.len() < self.chosen.len()).map(|name| literal(name)))
    }

    pub(crate) fn restore(&self) -> String {
        let survey = self.survey;
        let mut steps = self.begin(true, !survey.sqlite.is_empty());
        let system = survey.system.as_ref().map(|disk| self.add_system(&mut steps, disk));
        let has_volumes = survey.layout.parts.iter().any(|part| is_volume(&part.place));
        if has_volumes || !survey.stacks.is_empty() || survey.home_assistant.is_some() {
            let why = json!("Without the right key, nothing can be restored, so it's checked first");
            steps.add(
                "key",
                "foreign/look",
                &[("why", why), ("trusted", json!(true))],
                &[("series", self.series_input())],
            );
            add_docker(&mut steps);
        }
        stacks::add_preparation(&mut steps, survey);
        if !survey.layout.parts.is_empty() {
            let mut inputs = self.restore_inputs();
            inputs.retain(|it| it.0 != "left_out" || system.is_none());
            inputs.retain(|it| it.0 != "inspected" || system.is_none());
            steps.add("restored", "foreign/restore", &[("timeout", json!("24h"))], &inputs);
        }
        if let Some(version) = &survey.home_assistant {
            add_home_assistant(&mut steps, version);
        }
        let unless = stacks::add_all(&mut steps, survey);
        if let Some(with) = system {
            steps.add("services", "backup/start-system", &[("unless", unless), ("timeout", json!("1h"))], &with);
        }
        steps.into_text()
    }

    /// Adds the steps that restore the system of an old disk, and returns the inputs of the one that starts it.
    fn add_system(&self, steps: &mut Steps, disk: &str) -> [(&'static str, Value); 3] {
        steps.append("\n[inputs.without]\ndefault = []\ndescription = \"Packages, units and paths to go without, or ssh, sudo, firewall\"\n");
        steps.append(
            "\n[inputs.old_host_is_gone]\ndefault = false\ndescription = \"Take over its name and its keys\"\n",
        );
        let (name, layout) = (plain(self.name, "-"), &self.survey.layout);
        let choices = [
            ("name", json!(format!("disk_{name}"))),
            ("without", json!("{{ inputs.without }}")),
            ("old_host_is_gone", json!("{{ inputs.old_host_is_gone }}")),
        ];
        // Only root can read that folder, as it can the disk.
        let key =
            [("repository", json!(format!("/var/lib/runbook-backup/disk_{name}.restic"))), ("password", json!("none"))];
        let of_docker = layout
            .parts
            .iter()
            .filter_map(|it| it.source.split_once("/volumes/").filter(|_| is_volume(&it.place)))
            .map(|it| it.0);
        let skipped = self.survey.series.iter().flat_map(|it| it.skipped.keys()).map(String::as_str);
        let exclude =
            layout.parts.iter().map(|it| it.source.as_str()).chain(of_docker).chain(skipped).chain(["/var/lib/docker"]);
        let own = [
            choices[0].clone(),
            ("disk", literal(disk)),
            ("exclude", data(json!(runbook_backup_core::paths::outermost(exclude)))),
        ];
        let (timeout, confirm) = (
            ("timeout", json!("24h")),
            json!("This can't be undone, except by installing the machine anew. Restore it?"),
        );
        steps.add(
            "system_tools",
            "core/package",
            &[],
            &[("names", json!(["restic", "systemd-container"])), ("recommends", json!(false))],
        );
        steps.add("backup_tools", "system/backup-tools", &[], &key[..1]);
        steps.add("old_system", "backup/save-disk", std::slice::from_ref(&timeout), &[&key[..], &own].concat());
        steps.add(
            "system",
            "backup/restore-system",
            &[timeout, ("confirm.text", confirm)],
            &[&key[..], &choices].concat(),
        );
        choices
    }

    fn restore_inputs(&self) -> Vec<(&'static str, Value)> {
        let Survey { series, layout, loads, sqlite, .. } = self.survey;
        let write = |item: &Item<'_>| selection::write(self.chosen, item.snapshot, &item.source);
        let (with_files, loads): (Vec<_>, Vec<_>) = loads.iter().partition(|it| it.files.is_some());
        let mut items = selection::of_layout(series, layout);
        items.retain(|item| {
            !self.survey.present.iter().any(|it| is_in(&item.place, it))
                && !loads.iter().any(|load| is_in(&item.place, &load.data))
        });

        let (mut paths, mut volumes, mut into) = (Vec::new(), Vec::new(), serde_json::Map::new());
        for item in &items {
            match write(item) {
                from if from == volume_folder(&item.place) => volumes.push(literal(&item.place)),
                from if item.source == item.place => paths.push(literal(&from)),
                from => drop(into.insert(from, literal(&item.place))),
            }
        }
        let skipped = layout
            .left_out
            .iter()
            .map(|(part, _)| selection::write(self.chosen, series[part.series].snapshot, &part.source));
        let add_ons = self.chosen.iter().filter(|it| it.is_add_on()).map(|it| format!("{}:/", it.series));
        let unused =
            selection::uncovered(series, &items, &|item| loads.iter().any(|load| is_in(&item.place, &load.data)));
        let left_out: BTreeSet<String> = skipped.chain(add_ons).chain(unused.iter().map(write)).collect();
        let inspected = series.iter().map(|it| (it.snapshot.id.clone(), json!(it.tree.nearest("/").amount().room())));
        vec![
            ("existing", json!("{{ inputs.existing }}")),
            ("paths", paths.into()),
            ("volumes", volumes.into()),
            ("into", into.into()),
            ("empty", loads.iter().map(|load| literal(&load.data)).collect()),
            ("server_files", with_files.iter().map(|load| literal(&load.data)).collect()),
            (
                "seen",
                data(json!(selection::landmarks(
                    series,
                    &Vec::from_iter(
                        self.survey
                            .loads
                            .iter()
                            .flat_map(|it| it.dumps.values())
                            .map(|it| crate::dates::family(&it.0.source))
                    )
                ))),
            ),
            ("present", data(json!(self.survey.present))),
            (
                "notes",
                self.survey
                    .lacks
                    .iter()
                    .filter(|it| !it.found.starts_with("no digest"))
                    .map(|it| literal(&format!("{}: {}", it.what, it.found)))
                    .collect(),
            ),
            ("sqlite", sqlite.iter().map(|(file, dump)| (file.clone(), literal(dump))).collect()),
            ("left_out", left_out.iter().map(|path| literal(path)).collect()),
            ("inspected", inspected.collect()),
        ]
    }

    pub(crate) fn prove(&self, definitions: &BTreeMap<String, String>) -> String {
        let Survey { series, databases, sqlite, .. } = self.survey;
        let mut steps =
            self.begin(false, !sqlite.is_empty() || databases.iter().any(|files| files.engine == Engine::Sqlite));
        let used = self.used_series();
        let snapshots = series.iter().map(|it| it.snapshot).filter(|it| used.contains(it.series.as_str()));
        let mut by_days = BTreeMap::<_, Vec<_>>::new();
        snapshots.for_each(|it| by_days.entry(self.catalog.patience(it)).or_default().push(literal(it.job())));
        for (days, names) in &by_days {
            let with = [
                (
                    "series",
                    if by_days.len() > 1 || !self.access.earlier.is_empty() {
                        json!(names)
                    } else {
                        self.series_input()
                    },
                ),
                ("max_age", json!(format!("{days}d"))),
            ];
            steps.add("fresh", "foreign/look", &[("on_failure", json!("continue"))], &with);
        }
        let services = self.survey.stacks.iter().flat_map(|it| it.started());
        let mut images = BTreeSet::from_iter(services.clone().map(|it| &it.image));
        images.retain(|image| !services.clone().any(|it| it.is_built && it.image == **image));
        let is_shared = |(name, value): &(&str, Value)| {
            ["paths", "volumes", "into", "empty", "left_out", "seen"].contains(name) && !toml::is_empty(value)
        };
        let recovery = self.restore_inputs().into_iter().filter(is_shared);
        let with = [
            ("unanswered", data(json!(self.open_questions()))),
            ("definitions", json!(definitions)),
            ("stacks", data(json!(self.survey.known))),
            ("images", data(json!(images))),
            ("servers", stacks::trials(self.survey)),
            ("recovery", recovery.collect()),
            ("recovery_snapshot", literal(&self.access.snapshot)),
        ];
        steps.add("proven", "foreign/prove", &[("timeout", json!("24h"))], &with);
        steps.into_text()
    }
}

fn add_docker(steps: &mut Steps) {
    let unless = [("unless", json!("steps.key.outputs.has_docker"))];
    let source = [
        ("name", json!("docker")),
        ("url", json!("https://download.docker.com/linux/{{ host.os }}")),
        ("suites", json!(["{{ host.os_codename }}"])),
        ("components", json!(["stable"])),
        ("key_url", json!("https://download.docker.com/linux/{{ host.os }}/gpg")),
    ];
    // Debian 13 has a recent Docker itself.
    let when = [unless[0].clone(), ("when", json!("host.os_codename == 'trixie'")), ("timeout", json!("30m"))];
    let names = json!(["docker.io", "docker-cli", "docker-compose", "apparmor"]);
    steps.add("debian_docker", "core/package", &when, &[("names", names)]);
    let unless = [("unless", json!("steps.key.outputs.has_docker or host.os_codename == 'trixie'"))];
    steps.add("docker_source", "system/apt-source", &unless, &source);
    let names = json!(["docker-ce", "docker-ce-cli", "containerd.io", "docker-compose-plugin"]);
    steps.add("docker", "core/package", &[unless[0].clone(), ("timeout", json!("30m"))], &[("names", names)]);
}

/// Adds a stack with the version of Home Assistant that has made the backup.
fn add_home_assistant(steps: &mut Steps, version: &str) {
    let is_tag = !version.is_empty() && version.chars().all(|c| c.is_ascii_alphanumeric() || c == '.');
    let file = format!(
        "services:\n  homeassistant:\n    image: ghcr.io/home-assistant/home-assistant:{}\n    network_mode: host\n    \
         restart: unless-stopped\n    volumes: [./config:/config, /etc/localtime:/etc/localtime:ro]\n",
        if is_tag { version } else { "stable" }
    );
    let with = [("path", json!(HOME_ASSISTANT_FOLDER)), ("file", json!(file))];
    steps.add("home_assistant", "compose/up", &[("on_failure", json!("continue"))], &with);
}
