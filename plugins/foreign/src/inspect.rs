//! `inspect`: says what a backup has and lacks, and writes the steps that restore and prove it.

use std::collections::{BTreeMap, BTreeSet};

use runbook_backup_core::time;
use runbook_sdk::prelude::*;

use crate::backup::{Access, Backup};
use crate::catalog::{Catalog, Snapshot, Tool};
use crate::databases::Engine;
use crate::outline::Outline;
use crate::paths::{is_volume, parent, said};
use crate::shell;
use crate::survey::{Contents, Hints, Lack, Survey};
use crate::words::{count, list, plain, size};

/// The inputs of `inspect`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The backup, as the host reaches it: a repository of restic or borg, an archive, or a folder of archives.
    repository: Text,
    #[input(flatten)]
    access: Access,
    /// The saved host. It can be left out if the backup has only one.
    #[input(default = "")]
    name: String,
    #[input(flatten)]
    hints: Hints,
}

/// The outcome of an inspection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Output)]
pub(crate) enum Verdict {
    /// All outputs are there.
    #[default]
    Inspected,
    /// The host lacks the first of `packages`.
    NeedsPackage,
    /// The password or key is missing or wrong.
    NeedsKey,
    /// There are several hosts in `series`, and `name` has to choose.
    NeedsName,
}

/// A series of snapshots.
#[derive(Output)]
pub(crate) struct Listed {
    /// The saved host, which is empty for archives.
    host: String,
    /// The name of the series.
    series: String,
    /// The number of its snapshots.
    snapshots: u64,
    /// The age of the last one, such as "2 days".
    age: String,
    /// The size of its files, such as "1.4 GB". Empty if it hasn't been read.
    size: String,
}

/// Something that was recognised.
#[derive(Output)]
pub(crate) struct Recognised {
    /// The subject, such as "stack photos".
    what: String,
    /// The details.
    found: String,
}

/// The findings.
#[derive(Default, Output)]
pub(crate) struct Inspection {
    /// How far the inspection has got.
    verdict: Verdict,
    /// The reason, unless the verdict is `inspected`.
    reason: String,
    /// "restic", "borg" or "tar".
    tool: String,
    /// A name for the backup that can be that of a file.
    name: String,
    /// The packages that a host needs to read it.
    packages: Vec<String>,
    /// The series of all hosts.
    series: Vec<Listed>,
    /// The stacks, folders, volumes and databases of the chosen host.
    found: Vec<Recognised>,
    /// The parts that the backup lacks.
    lacks: Vec<Lack>,
    /// The steps that restore it, as TOML. They follow the table `[defaults.with."foreign/*"]`.
    restore: String,
    /// The steps that prove it, in the same way.
    prove: String,
}

pub(crate) fn converge(wanted: Wanted) -> Result<Inspection> {
    let machine = Machine::target("host")?;
    inspect(&machine, &wanted).or_else(|error| {
        let reason = error.message().to_owned();
        match shell::package_of(&error) {
            Some(package) => Ok(Inspection {
                verdict: Verdict::NeedsPackage,
                packages: vec![package.to_owned()],
                reason,
                ..Inspection::default()
            }),
            None if crate::backup::is_about_the_key(&error) => {
                Ok(Inspection { verdict: Verdict::NeedsKey, reason, ..Inspection::default() })
            }
            None => Err(error),
        }
    })
}

fn inspect(machine: &Machine, wanted: &Wanted) -> Result<Inspection> {
    let backup = Backup::open(machine, &wanted.repository, &wanted.access)?;
    let (catalog, tool) = (&backup.catalog, backup.catalog.tool.name().to_owned());
    let hosts = catalog.hosts();
    if wanted.name.is_empty() && hosts.len() > 1 {
        let (reason, series) = (format!("the backup has several hosts: {}", list(&hosts)), series(&backup, &[])?);
        return Ok(Inspection { verdict: Verdict::NeedsName, reason, tool, series, ..Inspection::default() });
    }
    let name = match (wanted.name.as_str(), hosts.first()) {
        ("", Some(host)) => (*host).to_owned(),
        ("", None) => name_of_archives(catalog),
        (name, _) => name.to_owned(),
    };
    let chosen = backup.newest(&name, &wanted.access.snapshot)?;
    ensure!(
        !chosen.iter().all(|snapshot| snapshot.is_ours),
        "runbook has made this backup itself: restore it with `runbook new --from compose-host`, or with backup/restore"
    );
    let mut packages = BTreeSet::new();
    for snapshot in chosen.iter().filter(|snapshot| !snapshot.is_add_on()) {
        packages.extend(backup.try_key(snapshot)?);
    }
    let contents = Contents::list(&backup, &name, &chosen)?.read(&backup, &wanted.hints)?;
    let survey = Survey::of(contents, &wanted.hints)?;
    ensure!(!survey.layout.parts.is_empty(), "the backup of {name} has nothing that a fresh host lacks");
    let outline = Outline {
        survey: &survey,
        catalog,
        chosen: &chosen,
        name: &name,
        packages: &packages,
        snapshot: &wanted.access.snapshot,
    };
    Ok(Inspection {
        series: series(&backup, &survey.series)?,
        found: recognised(&survey),
        lacks: survey.lacks.iter().cloned().chain(left_out(&survey, &chosen)).collect(),
        restore: outline.restore(),
        prove: outline.prove(),
        packages: packages.iter().map(|package| (*package).to_owned()).collect(),
        name: plain(&name, "-"),
        tool,
        ..Inspection::default()
    })
}

fn name_of_archives(catalog: &Catalog) -> String {
    match catalog.snapshots.last() {
        Some(snapshot) if snapshot.member.is_some() => crate::catalog::HOME_ASSISTANT.to_owned(),
        Some(snapshot) if catalog.series().len() == 1 && snapshot.series != "all" => plain(&snapshot.series, "-"),
        _ => "backup".to_owned(),
    }
}

/// Lists all series. The sizes of other hosts' series are read, too, unless there are many.
fn series(backup: &Backup<'_>, listed: &[crate::layout::Series<'_>]) -> Result<Vec<Listed>> {
    let all = backup.catalog.series();
    let describe = |((host, series), snapshots): (&(&str, &str), &Vec<&Snapshot>)| {
        let read = listed.iter().find(|it| it.snapshot.host == *host && it.snapshot.series == *series);
        let last = read.map(|it| it.snapshot).or(snapshots.last().copied()).context("a series is empty")?;
        let bytes = match (read, &last.member, last.bytes) {
            (Some(read), ..) => Some(read.tree.nearest("/").bytes),
            (None, Some(member), _) => Some(member.bytes),
            (None, None, Some(bytes)) => Some(bytes),
            _ if all.len() <= 10 && backup.catalog.tool != Tool::Tar => Some(backup.tree(last)?.nearest("/").bytes),
            _ => None,
        };
        Ok(Listed {
            host: (*host).to_owned(),
            series: (*series).to_owned(),
            snapshots: snapshots.len() as u64,
            age: time::age(time::now() - last.time),
            size: bytes.map(size).unwrap_or_default(),
        })
    };
    all.iter().map(describe).collect()
}

fn recognised(survey: &Survey<'_>) -> Vec<Recognised> {
    let mut all = Vec::new();
    let mut add = |what: String, found: String| all.push(Recognised { what, found });
    for stack in &survey.stacks {
        add(
            format!("stack {}", stack.project),
            format!("{}: {}", stack.folder, list(stack.started().map(|it| &it.name))),
        );
    }
    for part in &survey.layout.parts {
        let entry = survey.series[part.series].tree.nearest(&part.source);
        let is_moved = part.source != part.place && part.source != crate::paths::volume_folder(&part.place);
        let from = if is_moved && !part.source.contains("borgmatic") {
            format!(", saved as {}", part.source)
        } else {
            String::new()
        };
        let kind = if is_volume(&part.place) {
            "volume"
        } else if entry.is_folder {
            "folder"
        } else {
            "file"
        };
        add(format!("{kind} {}", part.place), format!("{} in {}{from}", size(entry.bytes), count(entry.files, "file")));
    }
    for files in survey.databases.iter().filter(|files| files.engine != Engine::Sqlite || files.is_hot) {
        let place = survey.layout.place_of(files.series, &files.source).unwrap_or_default();
        let how = match (files.is_hot, survey.is_replaced(&place)) {
            (true, true) => "copied while it ran; a dump replaces it",
            (true, false) => "copied while it ran",
            (false, _) => "copied while it was stopped",
        };
        add(format!("{} files", files.engine.name()), format!("{}, {how}", said(&place)));
    }
    for load in &survey.loads {
        for (name, (dump, _)) in &load.dumps {
            let engine = dump.engine.map_or("", Engine::name);
            let time = dump.time.get(..16).unwrap_or_default().replace('T', " ");
            add(format!("{engine} dump"), format!("{name}, of {time} UTC, for {} of {}", load.service, load.project));
        }
    }
    for file in survey.sqlite.keys() {
        add("SQLite dump".to_owned(), format!("for {}", said(file)));
    }
    for (index, series) in survey.series.iter().enumerate() {
        for place in
            series.tree.named(|name| name == ".HA_VERSION").filter_map(|it| survey.layout.place_of(index, parent(it)))
        {
            let version = series.snapshot.member.as_ref().map(|it| format!("{}, in ", it.version)).unwrap_or_default();
            add("Home Assistant".to_owned(), format!("{version}{}", said(&place)));
        }
    }
    all
}

fn left_out(survey: &Survey<'_>, chosen: &[&Snapshot]) -> Vec<Lack> {
    let mut reasons: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (part, why) in &survey.layout.left_out {
        reasons.entry(why).or_default().push(&part.source);
    }
    let lack = |(why, paths): (&str, Vec<&str>)| Lack {
        what: "not restored".to_owned(),
        found: format!("{}: {why}", list(paths)),
        advice: "to have a copy, give it another place with --into".to_owned(),
    };
    let add_ons: Vec<&str> = chosen.iter().filter(|it| it.is_add_on()).map(|it| it.series.as_str()).collect();
    let add_ons = (!add_ons.is_empty()).then(|| Lack {
        what: "not restored".to_owned(),
        found: format!("{}: add-ons only run on Home Assistant OS", list(add_ons)),
        advice: "to get them back, give this backup to a new Home Assistant OS".to_owned(),
    });
    reasons.into_iter().map(lack).chain(add_ons).collect()
}
