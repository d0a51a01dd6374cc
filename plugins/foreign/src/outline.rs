//! Writes the steps that restore and prove a backup.

mod toml;

use std::collections::BTreeSet;

use runbook_sdk::prelude::*;

use self::toml::{Steps, literal};
use crate::catalog::{Catalog, Snapshot};
use crate::databases::{Dump, Engine};
use crate::layout::HOME_ASSISTANT_FOLDER;
use crate::paths::{file_name, is_in, is_volume, parent, said, volume_folder};
use crate::selection::{self, Item};
use crate::stacks::Stack;
use crate::survey::{Load, Needs, Survey};
use crate::words::{list, plain};

pub(crate) struct Outline<'a> {
    pub(crate) survey: &'a Survey<'a>,
    pub(crate) catalog: &'a Catalog,
    pub(crate) chosen: &'a [&'a Snapshot],
    pub(crate) name: &'a str,
    /// The packages that read the backup.
    pub(crate) packages: &'a BTreeSet<&'static str>,
    /// The snapshot or day that the user has chosen.
    pub(crate) snapshot: &'a str,
}

impl Outline<'_> {
    fn begin(&self, snapshot: &str, needs_sqlite: bool) -> Steps {
        let mut steps = Steps::default();
        steps.keys(&[("name", literal(self.name)), ("snapshot", literal(snapshot))]);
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
        let mut steps = self.begin(self.snapshot, !survey.sqlite.is_empty());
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
        steps.add("restored", "foreign/restore", &[("timeout", json!("24h"))], &self.restore_inputs());

        // Stacks that ask a question come last, so that a "no" keeps no other from starting.
        let mut stacks: Vec<(&Stack, Needs)> = survey.stacks.iter().map(|stack| (stack, survey.needs(stack))).collect();
        stacks.sort_by_key(|(_, needs)| !needs.own.is_empty());
        if let Some(version) = &survey.home_assistant {
            add_home_assistant(&mut steps, version);
        }
        for (stack, needs) in
            stacks.iter().filter(|(stack, _)| stack.started().next().is_some() || stack.names_other_files)
        {
            self.add_stack(&mut steps, stack, needs);
        }
        steps.into_text()
    }

    fn restore_inputs(&self) -> Vec<(&'static str, Value)> {
        let Survey { series, layout, loads, sqlite, .. } = self.survey;
        let write = |item: &Item<'_>| selection::write(self.chosen, item.snapshot, &item.source);
        let mut items = selection::of_layout(series, layout);
        items.retain(|item| !loads.iter().any(|load| is_in(&item.place, &load.data)));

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
            ("existing", json!("keep")),
            ("paths", paths.into()),
            ("volumes", volumes.into()),
            ("into", into.into()),
            ("empty", loads.iter().map(|load| literal(&load.data)).collect()),
            ("sqlite", sqlite.iter().map(|(file, dump)| (file.clone(), literal(dump))).collect()),
            ("left_out", left_out.iter().map(|path| literal(path)).collect()),
            ("inspected", inspected.collect()),
        ]
    }

    /// Adds the steps of a stack. If one fails, the rest of that stack is skipped, and the other stacks go on.
    fn add_stack(&self, steps: &mut Steps, stack: &Stack, needs: &Needs) {
        let loads: Vec<&Load> = self.survey.loads.iter().filter(|load| load.project == stack.project).collect();
        let (id, mut earlier) = (plain(&stack.project, "_"), None::<String>);
        let mut add = |suffix: &str, uses: &str, with: &[(&str, Value)]| {
            let mut keys = vec![("on_failure", json!("continue"))];
            match &earlier {
                Some(earlier) => {
                    keys.push(("unless", json!(format!("steps.{earlier}.outcome in ['failed', 'skipped']"))))
                }
                None if needs.own.is_empty() => {}
                None => {
                    let lacking = list(needs.own.iter().map(|place| said(place)));
                    let text = literal(&format!("The backup lacks {lacking}. Start {} without?", stack.project));
                    keys.push(("confirm", json!({ "text": text, "type": "empty" })));
                }
            }
            earlier = Some(steps.add(&format!("{id}{suffix}"), uses, &keys, with));
        };
        let up = |services: Vec<&String>| {
            [
                ("path", literal(&stack.folder)),
                ("project", literal(if stack.project == file_name(&stack.folder) { "" } else { &stack.project })),
                ("services", services.into_iter().map(|name| literal(name)).collect()),
                ("new_volumes", needs.own.iter().map(|place| literal(place)).collect()),
            ]
        };
        if !loads.is_empty() {
            add("_servers", "compose/up", &up(loads.iter().map(|load| &load.service).collect()));
        }
        for load in loads {
            let dumps = load.dumps.iter().map(|(name, (_, place))| (name.clone(), literal(&Dump::pattern(place))));
            let with = [
                ("project", literal(&load.project)),
                ("service", literal(&load.service)),
                ("data", literal(&load.data)),
                ("dumps", dumps.collect()),
            ];
            add(&format!("_{}_dumps", plain(&load.service, "_")), "foreign/load", &with);
        }
        let has_tools = stack.services.iter().any(|service| service.makes_backups());
        add("", "compose/up", &up(stack.started().filter(|_| has_tools).map(|service| &service.name).collect()));
    }

    pub(crate) fn prove(&self) -> String {
        let Survey { series, loads, databases, sqlite, .. } = self.survey;
        let mut steps =
            self.begin("", !sqlite.is_empty() || databases.iter().any(|files| files.engine == Engine::Sqlite));
        let used = self.used_series();
        let snapshots = series.iter().map(|it| it.snapshot).filter(|it| used.contains(it.series.as_str()));
        let days = snapshots.map(|snapshot| self.catalog.patience(snapshot)).max().unwrap_or(2);
        let with = [("series", self.series_input()), ("max_age", json!(format!("{days}d")))];
        steps.add("fresh", "foreign/look", &[("on_failure", json!("continue"))], &with);

        let mut dumps = serde_json::Map::new();
        for load in loads.iter().filter(|load| !load.image.is_empty()) {
            for (dump, _) in load.dumps.values() {
                // borgmatic's folder has a new name each night.
                let pattern = Dump::pattern(&dump.source);
                let fixed = dump.server.as_ref().and_then(|_| pattern.strip_prefix(parent(parent(parent(&pattern)))));
                dumps.insert(fixed.map_or_else(|| pattern.clone(), |rest| format!("*{rest}")), literal(&load.image));
            }
        }
        let is_shared = |(name, value): &(&str, Value)| {
            ["paths", "volumes", "into", "empty", "left_out"].contains(name) && !toml::is_empty(value)
        };
        let recovery = self.restore_inputs().into_iter().filter(is_shared);
        let with =
            [("dumps", dumps.into()), ("recovery", recovery.collect()), ("recovery_snapshot", literal(self.snapshot))];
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
