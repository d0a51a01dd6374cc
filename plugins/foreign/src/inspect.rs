//! `inspect`: says what a backup has and lacks, and writes the steps that restore and prove it.

mod nights;

use std::collections::{BTreeMap, BTreeSet};

use runbook_backup_core::time;
use runbook_sdk::prelude::*;

use crate::backup::{Access, Backup};
use crate::catalog::{CONTAINER, Catalog, Snapshot, Tool};
use crate::databases::Engine;
use crate::outline::Outline;
use crate::paths::{is_volume, parent, said};
use crate::questions::{Question, Questions};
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
    /// "restic", "borg" or "tar", which also copies plain folders.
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
    /// The open questions. The written steps fail while there are any.
    questions: Vec<Question>,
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
    let mut access = wanted.access.clone();
    access.by_contents = true;
    let mut backup = Backup::open(machine, &wanted.repository, &access)?;
    let (catalog, tool) = (&backup.catalog, backup.catalog.tool.name().to_owned());
    let hosts = catalog.hosts();
    let mut meant = catalog.snapshots.iter().filter(|it| wanted.name.is_empty() || it.host == wanted.name).peekable();
    ensure!(
        meant.peek().is_none() || !meant.all(|it| it.is_ours),
        "runbook has made this backup itself: `runbook recover` restores it"
    );
    if wanted.name.is_empty() && hosts.len() > 1 {
        let (reason, series) = (format!("the backup has several hosts: {}", list(&hosts)), series(&backup, &[])?);
        return Ok(Inspection { verdict: Verdict::NeedsName, reason, tool, series, ..Inspection::default() });
    }
    let name = match (wanted.name.as_str(), hosts.first()) {
        ("", Some(host)) => (*host).to_owned(),
        ("", None) => name_of_archives(catalog),
        (name, _) if name.len() == 12 && !hosts.contains(name) && hosts.contains(CONTAINER) => CONTAINER.to_owned(),
        (name, _) => name.to_owned(),
    };
    let mut nights = nights::Nights::new(&name, Questions::with(&wanted.hints.answers));
    let mut focus = Vec::new();
    loop {
        backup = backup.sorted(&name, &access, &focus)?;
        let chosen = backup.newest(&name, &access.snapshot)?;
        if nights.pass_over_damage(&backup, &chosen, &mut access)? {
            continue;
        }
        let contents = Contents::list(&backup, &name, &chosen)?.read(&backup, &wanted.hints)?;
        let is_disk = wanted.name.is_empty() && chosen.iter().all(|it| it.is_tree && it.host.is_empty());
        let title = contents.host_name.lines().next().filter(|_| is_disk).unwrap_or(&name).to_owned();
        let mut survey = Survey::of(contents, &wanted.hints, nights.questions.clone())?;
        // A large snapshot is listed again if its summary doesn't reach down to the mounts.
        let mut sources = survey.mounts().filter_map(|it| survey.layout.source_of(&it.2.place));
        if focus.is_empty()
            && sources.any(|(at, path)| !survey.series[at].tree.has(&path) && !survey.series[at].tree.lacks(&path))
        {
            focus = [survey.mounted(false), vec!["/".to_owned()]].concat();
            continue;
        }
        drop(sources);
        if nights.go_back(&backup, &survey, &mut access)? {
            continue;
        }
        ensure!(survey.unfound.is_empty(), "the backup has no {}", crate::words::list(&survey.unfound));
        survey.is_fixed = !access.snapshot.is_empty();
        survey.lacks.splice(..0, nights.lacks);
        for id in Vec::from_iter(survey.questions.unused().cloned()) {
            survey.lack(format!("answer {id}"), "it fits no question", "");
        }
        return report(&backup, &survey, &chosen, &title, &access, &nights.accept);
    }
}

fn report(
    backup: &Backup<'_>,
    survey: &Survey<'_>,
    chosen: &[&Snapshot],
    name: &str,
    access: &Access,
    accept: &str,
) -> Result<Inspection> {
    let (left_out, mut packages) = (left_out(survey, chosen), BTreeSet::new());
    let why = String::from_iter(left_out.iter().map(|it| format!("\n{}", it.found)));
    ensure!(
        !survey.layout.parts.is_empty() || survey.system.is_some(),
        "the backup of {name} has nothing that a fresh host lacks{why}"
    );
    for snapshot in chosen.iter().filter(|snapshot| !snapshot.is_add_on()) {
        packages.extend(backup.try_key(snapshot)?);
    }
    let files = survey
        .stacks
        .iter()
        .flat_map(|it| &it.texts)
        .filter(|it| it.ends_with("ml"))
        .filter_map(|it| survey.layout.source_of(it));
    let files = Vec::from_iter(files.map(|(series, source)| survey.series[series].said(&source)));
    let outline = Outline { survey, catalog: &backup.catalog, chosen, name, packages: &packages, access, accept };
    Ok(Inspection {
        series: series(backup, &survey.series)?,
        found: recognised(survey),
        lacks: survey.lacks.iter().cloned().chain(left_out).collect(),
        questions: survey.questions.open.clone(),
        restore: outline.restore(),
        prove: outline.prove(&crate::prove::mount_sums(backup, &survey.series, &files)?),
        packages: packages.iter().map(|package| (*package).to_owned()).collect(),
        name: plain(name, "-"),
        tool: backup.catalog.tool.name().to_owned(),
        ..Inspection::default()
    })
}

fn name_of_archives(catalog: &Catalog) -> String {
    // Archives give the name, unless there are only folders.
    let all = Vec::from_iter(
        catalog.snapshots.iter().filter(|it| !it.is_tree || catalog.snapshots.iter().all(|it| it.is_tree)),
    );
    match all.last() {
        Some(snapshot) if snapshot.member.is_some() => crate::catalog::HOME_ASSISTANT.to_owned(),
        Some(last) if all.iter().all(|it| it.series == last.series) && last.series != "all" => plain(&last.series, "-"),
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
            _ if all.len() <= 10 && backup.catalog.tool != Tool::Tar => {
                crate::backup::failure(backup.tree(last))?.ok().map(|it| it.nearest("/").bytes)
            }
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
            format!(", saved as {}", survey.series[part.series].said(&part.source))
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
            (true, true) => "copied while it ran; the recovery checks or replaces them",
            (true, false) => "copied while it ran",
            (false, _) => "copied while it was stopped",
        };
        add(format!("{} files", files.engine.name()), format!("{}, {how}", said(&place)));
    }
    for load in &survey.loads {
        for (name, (dump, _)) in &load.dumps {
            let engine = dump.engine.map_or("", Engine::name);
            let time = time::format(dump.time)[..16].replace('T', " ");
            add(
                format!("{engine} dump"),
                format!(
                    "{} of {time} UTC, for {name} in {}/{}",
                    crate::paths::file_name(&dump.source),
                    survey.stacks[load.stack].project,
                    load.service
                ),
            );
        }
    }
    for part in &survey.layout.superseded {
        add(survey.series[part.series].said(&part.source), "superseded by a newer series".to_owned());
    }
    for name in survey.networks.keys() {
        add(format!("network {name}"), "no stack makes it, so the recovery does".to_owned());
    }
    if let Some(disk) = &survey.system {
        add("system".to_owned(), format!("the packages, users, settings and other folders of {disk}"));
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
    let mut reasons: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (part, why) in survey
        .layout
        .left_out
        .iter()
        .filter(|it| survey.system.is_none() || survey.series[it.0.series].skipped.contains_key(&it.0.source))
    {
        reasons.entry(why).or_default().push(crate::selection::write(
            chosen,
            survey.series[part.series].snapshot,
            &part.source,
        ));
    }
    let lack = |(why, paths): (&str, Vec<String>)| Lack {
        what: "not restored".to_owned(),
        found: format!("{}: {why}", paths.join(", ")),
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
