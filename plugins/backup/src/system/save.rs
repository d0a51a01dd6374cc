//! `save-system`: one night of a host.

use std::collections::BTreeSet;

use runbook_backup_core::coverage::{self, Covered, Protection, SYSTEM, WEEK};
use runbook_backup_core::jobs::{Ended, Job, Site};
use runbook_backup_core::ledger::{Answers, Item, Ledger, Record};
use runbook_backup_core::loss::Verdict;
use runbook_backup_core::machine::{Facts, is_among, stem};
use runbook_backup_core::measure::{Origin, Source, find_pattern};
use runbook_backup_core::paths::{Skip, exclusions, file_name, is_below, is_in, join, literal, matches};
use runbook_backup_core::repository::Key;
use runbook_backup_core::repository::data_folder;
use runbook_backup_core::snapshots::Snapshots;
use runbook_sdk::prelude::*;

use super::layout::{ATTACHED, INNER, Layout, PARENTS};
use super::profile::{Profile, SystemNight};
use crate::inputs::Save;
use crate::items::{self, Volumes};
use crate::repository::{Backups, is_own, seconds_now};
use crate::save::{self, Night, check};
use crate::shell::{SAVE_SYSTEM, call};

/// The paths in /usr that packages fill without listing them.
const GENERATED: &str = "/usr/local /usr/src/linux-* /usr/lib/modules /usr/lib/locale /usr/share/mime /usr/share/info \
    /usr/share/keyrings */__pycache__ *.cache *.compiled *.pyc *.jsa */.uuid */hwdb.bin */policy-rc.d*";

/// Databases that can't be dumped here, and whose files tear while they run.
const UNDUMPED: &str = "mongod* influx* elasticsearch opensearch clickhouse* unifi";

/// The most vanished folders that are looked for under as many new names.
const MOST_RENAMED: usize = 8;

runbook_backup_core::wanted_with_key! {
    /// Further disks and folders to save, each as PATH or HOST:PATH. The repository remembers them.
    #[input(default = [])]
    include: Vec<String>,
    /// Paths and patterns with `*` to leave out, in the same form. The repository remembers them, until `include` names them.
    #[input(default = [])]
    exclude: Vec<String>,
    /// systemd services to stop while the data are copied, on the hosts that run them.
    #[input(default = [])]
    stop_services: Vec<String>,
    #[input(flatten)]
    answers: Answers,
}

/// The outputs of `save-system`.
#[derive(Default, Output)]
pub(crate) struct SavedSystem {
    /// ID of the snapshot.
    snapshot: String,
    /// Bytes that were new to the repository.
    added: u64,
    /// Each disk, service and guest with its verdict.
    coverage: Vec<Covered>,
}

pub(crate) fn converge(wanted: Wanted) -> Result<SavedSystem> {
    let machine = Machine::target("host")?;
    let (mut backups, began) = (Backups::new(&machine, wanted.key(), &[]), seconds_now());
    let host = Site { env: backups.key.env.clone(), ..Site::even_in_a_plan(&machine, SAVE_SYSTEM)?.0 };
    backups.repository.site.reads.clone_from(&host.reads);

    let Some(saved) = night(&backups, &host, &wanted, |_| {})? else { return Ok(SavedSystem::default()) };
    backups.receipt(&saved.snapshot, &began.to_string()).map(|()| saved)
}

impl Wanted {
    pub(super) fn of(Key { repository, password, env, name }: Key, include: Vec<String>, exclude: Vec<String>) -> Self {
        Self {
            repository,
            password,
            env,
            name,
            include,
            exclude,
            stop_services: Vec::new(),
            answers: Answers::default(),
        }
    }
}

/// Makes the snapshot, with what `amend` adds to the profile. Returns `None` in a plan.
pub(super) fn night(
    backups: &Backups<'_>,
    host: &Site<'_>,
    wanted: &Wanted,
    amend: impl FnOnce(&mut Profile),
) -> Result<Option<SavedSystem>> {
    let (machine, name) = (host.machine, &wanted.name);
    let of_containers = name.trim_prefix(SYSTEM);
    let looks = [
        backups.list_job().arg(of_containers),
        Job::new("look_unflushed_files"),
        call(name, "look_last_night"),
        Job::of("look_note", ["last-backup"]),
        Job::new("look_machine"),
        Job::new("look_installation").then("look_native_servers"),
        Job::of("look_unpackaged", GENERATED.split(' ')),
    ];
    let [mut listed, unflushed, last, catalog, found @ ..] = backups.site.look_with(SAVE_SYSTEM, looks)?;
    if !unflushed.lines.is_empty() {
        backups.clean_up_after_power_cut()?;
        [listed] = backups.site.look_at([backups.list_job().arg(of_containers)])?;
    }
    let all = backups.snapshots_if_any(&listed)?;
    let (is_new, all) = (all.is_none(), all.unwrap_or_default());
    let nights = Vec::from_iter(all.0.iter().filter(|it| is_own(it, name)));
    let read = |night: &_| {
        cached(&last, night)
            .and_then(|it| SystemNight::parse(it).ok())
            .map_or_else(|| SystemNight::read(backups, night), Ok)
    };
    let (mut ledger, before) = match Ledger::last_readable(&nights, read)? {
        (Some((night, SystemNight { mut ledger, profile })), unread) => {
            ledger.kept.extend(unread);
            (ledger.inherited(night, &all), profile)
        }
        (None, unread) => (Ledger::first(unread), Profile::default()),
    };

    let mut layout = before.layout.clone();
    take_answers(&mut layout, wanted, &machine.name())?;
    let containers = containers(backups, &all, of_containers, &catalog)?;
    layout.of_containers = containers.as_ref().map(|it| it.paths.clone());
    let containers = containers.unwrap_or_default();
    layout.exclude.extend(containers.excluded.into_iter().filter(|it| !layout.include.contains(it)));

    let facts = survey(host, found, &layout, &ledger)?;
    if let Some(path) =
        layout.include.difference(&before.layout.include).find(|it| facts.all("missing").any(|gone| gone == *it))
    {
        ensure!(!wanted.include.contains(&format!("{}:{path}", machine.name())), "include: there is no {path}");
        warn!("include: there is no {path} here yet");
    }
    let mut profile = Profile::of(&facts);
    for server in profile.servers.iter_mut().filter(|it| it.dumped.is_empty() && !it.is_postgres()) {
        // Only a running one tells these.
        if let Some(earlier) = before.servers.iter().find(|it| !it.is_postgres()) {
            (server.folder, server.plugins) = (earlier.folder.clone(), earlier.plugins.clone());
        }
    }
    let mut lines = layout.renew(&facts, &profile, backups.folder());
    profile.layout = layout;
    ensure!(profile.layout.folders.contains("/etc"), "a system's backup needs /etc");
    if !profile.is_rebuildable {
        lines.push(Protection::Waived.of("packages", "only the folders of this kind of system are saved"));
    }

    let input = Save { create: is_new, ..inputs(wanted, &profile)? };
    if !input.stop_services.is_empty() {
        backups.release_at_end(&input.stop_services)?;
    }
    // They write their files anew at each save.
    let rewritten =
        ledger.items.iter_mut().filter(|it| is_among("/var/lib/redis /var/lib/valkey /var/lib/mosquitto", it.0));
    rewritten.for_each(|(_, it)| it.rewrites = u8::MAX);
    let items = list_items(host, &input, &ledger, &before, &profile)?;
    ledger.add_night_after_rollbacks(host, &items, &wanted.answers, &all, |night| backups.ledger(night))?;

    let sizes = items.iter().filter_map(|it| Some(ledger.items.get(&it.name)?.measure.all.bytes));
    let bytes = sizes.fold(containers.bytes, u64::saturating_add);
    // A server may only have a socket in a folder.
    let (units, listeners) = (facts.units(), facts.listeners());
    for (name, _) in
        units.iter().filter(|(name, it)| it.get("SubState") == Some(&"running") && !listeners.contains_key(*name))
    {
        let why = gap(stem(name), &facts, &input, &profile).filter(|_| profile.units.contains_key(*name));
        lines.extend(why.map(|why| Protection::Unprotected.of(stem(name), why)));
    }
    let coverage = coverage::of_machine(&facts, bytes, lines, |service| gap(service, &facts, &input, &profile));
    for it in coverage.iter().filter(|it| it.state == Protection::Unprotected) {
        warn!("not saved: {} ({})", it.name, it.text);
        profile.gaps.push(it.name.clone());
    }
    let is_not_redone = |name: &&String| {
        name.starts_with('/') && profile.layout.leaves_out(name)
            || units.contains_key(name.as_str())
            || listeners.contains_key(name.as_str())
    };
    let by_hand = coverage.iter().filter(|it| it.state == Protection::Fragile).map(|it| &it.name).filter(is_not_redone);
    profile.gaps.extend(by_hand.filter(|it| !profile.units.contains_key(*it)).chain(&profile.layout.exclude).cloned());

    amend(&mut profile);
    let tonight = SystemNight { ledger, profile };
    let night = Night {
        is_whole_host: true,
        ledger: &tonight.ledger,
        stored: serde_json::to_string(&tonight)?,
        // restic only finds its parent by itself while the paths stay the same.
        options: nights
            .last()
            .map(|it| format!("--parent={}", it.id))
            .into_iter()
            .chain(exclusions_of(&tonight.profile.layout))
            .collect(),
    };
    Ok(save::store(backups, &all, &input, night)?.map(|it| SavedSystem {
        snapshot: it.snapshot,
        added: it.added,
        coverage,
    }))
}

/// Returns the rest of a note on the host, if its first line names this night.
fn cached<'n>(note: &'n Ended, night: &crate::repository::Snapshot) -> Option<&'n [String]> {
    note.lines.split_first().filter(|(id, _)| id.len() >= 8 && night.is(id)).map(|it| it.1)
}

fn take_answers(layout: &mut Layout, wanted: &Wanted, host: &str) -> Result<()> {
    let mut answers = BTreeSet::new();
    for (what, words) in [("include", &wanted.include), ("exclude", &wanted.exclude)] {
        check(what, words)?;
        for word in words {
            let (whose, path) = word.split_once(':').filter(|it| !it.0.contains('/')).unwrap_or((host, word));
            let path = if path.starts_with('/') { join("/", path) } else { path.to_owned() };
            if path == "/" || !path.starts_with('/') && !path.contains('*') {
                invalid!("{what}: {word:?} is no folder's absolute path, and no pattern with *");
            }
            answers.extend((whose == host).then_some((path, what == "include")));
        }
    }
    answers.into_iter().for_each(|(path, is_saved)| layout.answer(path, is_saved));
    Ok(())
}

/// The part of a host that the backup of its containers has.
#[derive(Default)]
struct Containers {
    paths: BTreeSet<String>,
    excluded: Vec<String>,
    bytes: u64,
}

fn containers(backups: &Backups<'_>, all: &Snapshots, name: &str, note: &Ended) -> Result<Option<Containers>> {
    let Some(night) = all.0.iter().rfind(|it| it.host == name && it.has_tag("compose") && it.age() < WEEK) else {
        return Ok(None);
    };
    let job = Job::of("look_in_snapshot", [&night.id, &format!("{}/catalog.json", data_folder(name))]);
    let text = match cached(note, night) {
        Some(lines) => lines.concat(),
        None => backups.site.look_at([job])?[0].lines.concat(),
    };
    let Ok(catalog) = serde_json::from_str::<Value>(&text) else { return Ok(None) };
    let each = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let gone = Vec::from_iter(each(&catalog["stacks"]).into_iter().filter(|it| it["as_of"].is_string()));
    let mut found = Containers::default();
    for place in each(&catalog["places"]) {
        let (path, stacks) =
            (place["path"].as_str().context("a place has no path")?.to_owned(), each(&place["stacks"]));
        if place["is_excluded"] == true {
            found.excluded.push(path);
        } else if stacks.is_empty() || stacks.iter().any(|own| !gone.iter().any(|it| it["name"] == *own)) {
            found.bytes = found.bytes.saturating_add(place["stored"]["bytes"].as_u64().unwrap_or_default());
            found.paths.insert(path);
        }
    }
    Ok(Some(found))
}

/// Adds the looks that depend on the mounts and on the last night.
fn survey(host: &Site<'_>, found: [Ended; 3], layout: &Layout, ledger: &Ledger) -> Result<Facts> {
    let mut lines =
        found.into_iter().map(Ended::ok).collect::<Result<Vec<_>>>().context("looking at the host")?.concat();
    let mounts = Facts::parse(lines.clone())?.mounts();
    let avoided = String::from_iter(mounts.iter().filter(|it| !it.is_disk).map(|it| format!("<{}>", it.point)));
    let in_samples =
        ledger.items.iter().flat_map(|(name, it)| it.measure.databases.keys().map(move |file| format!("{name}{file}")));
    let dumped = ledger.items.keys().filter_map(|it| it.strip_prefix("sqlite://"));
    let looks = [
        Job::of("look_entries_of", [avoided]).args(PARENTS),
        Job::of("look_open_files", dumped).args(in_samples.filter(|it| !is_among("/home /root", it))),
        Job::of("look_missing", INNER).args(ATTACHED).args(&layout.include).then("look_docker_folder"),
    ];
    for ended in host.look_at(looks)? {
        lines.extend(ended.ok().context("looking at the host's folders")?);
    }
    Facts::parse(lines)
}

fn inputs(wanted: &Wanted, profile: &Profile) -> Result<Save> {
    let layout = &profile.layout;
    let runs = |name: &&String| profile.units.keys().any(|it| stem(it) == stem(name));
    let sqlite = layout.sqlite.iter().map(|it| format!("sqlite://{it}"));
    let databases = Vec::from_iter(profile.servers.iter().flat_map(|it| it.databases.clone()).chain(sqlite));
    crate::repository::check_databases(&databases)?;
    Ok(Save {
        paths: layout.folders.iter().cloned().collect(),
        attach: layout.attached.iter().cloned().collect(),
        databases,
        stop_services: wanted.stop_services.iter().filter(runs).cloned().collect(),
        answers: Answers { accept: wanted.answers.accept.clone(), volatile: Vec::new() },
        ..Save::of(wanted.key())
    })
}

fn exclusions_of(layout: &Layout) -> Vec<String> {
    let skips = Vec::from_iter(layout.skipped.iter().cloned().map(Skip::Entry));
    let patterns = exclusions(&skips, &Vec::from_iter(layout.folders.iter().map(String::as_str)));
    let own = [".runbook-stage", ".runbook-replaced"].map(str::to_owned);
    patterns.iter().chain(layout.patterns()).chain(&own).map(|it| format!("--exclude={it}")).collect()
}

/// Says why the copy of a service's files isn't enough.
fn gap(service: &str, facts: &Facts, input: &Save, profile: &Profile) -> Option<&'static str> {
    let is_dumped = profile.servers.iter().any(|it| {
        let units = if it.is_postgres() {
            format!("postgresql@{}-{}", it.version, it.name)
        } else {
            "mysql* mariadb*".to_owned()
        };
        is_among(&units, service) && !it.dumped.is_empty()
    });
    let word = service.split(['-', '@']).next().unwrap_or_default();
    let places = ["/var/lib", "/opt", "/srv"].map(|it| join(it, word));
    let mut places = places.into_iter().chain((word == "redis").then(|| "/var/lib/redis/dump.rdb".to_owned()));
    let is_excluded = places.any(|path| {
        profile.layout.exclude.iter().any(|it| matches(it, &path))
            && facts.rows("entry").any(|[it]| file_name(it) == word && is_in(&path, it))
    });
    let is_transient =
        facts.units().iter().any(|(name, it)| stem(name) == service && it.get("UnitFileState") == Some(&"transient"));
    match service {
        _ if is_excluded && !is_dumped => Some("its data are excluded"),
        _ if input.stop_services.iter().any(|it| stem(it) == service) || is_dumped => None,
        _ if is_among("postgres* mysql mysqld mariadb*", service) && !service.contains("exporter") => {
            Some("root can't log in to dump it, so it needs `stop_services`")
        }
        _ if is_transient => Some("its unit is only in memory"),
        "redis-server" if facts.has("redis") => None,
        _ if is_among("redis-server* valkey-server*", service) => {
            Some("it doesn't write its file for us, so it needs `stop_services`")
        }
        _ if is_among(UNDUMPED, service) => Some("its files tear while it runs, so it needs `stop_services`"),
        _ => service.starts_with("snap.").then_some("snaps aren't installed again"),
    }
}

/// Returns tonight's items, with those that have vanished without a reason.
fn list_items(host: &Site<'_>, input: &Save, ledger: &Ledger, before: &Profile, now: &Profile) -> Result<Vec<Item>> {
    let (mut items, layout, mut is_replaced) =
        (items::list(host, input, &Volumes::look(host, input)?)?, &now.layout, false);
    for item in &mut items {
        let Source::Files(path, without) = &mut item.source else { continue };
        without.extend(layout.skipped.iter().filter(|it| is_below(it, path)).map(|it| literal(it)));
        without.extend(layout.patterns().map(|it| find_pattern(it)));
        let good = ledger.items.get(path).map(|it| &it.measure);
        // One download is most of a home that has little else.
        let is_small = good.is_none_or(|it| {
            it.lasting.files < 20 && it.sample.iter().filter(|it| !it.name.starts_with("/.")).count() < 3
        });
        item.is_transient |= is_among("/root /home /usr/local /var/mail /var/backups", path) && is_small
            || is_among(
                "*.before-2* *.restored-2* /var/spool /var/lib/misc /var/lib/dhcp /var/lib/php /var/lib/nfs /var/lib/fail2ban",
                path,
            );
        if let Some(good) = good.filter(|_| path == "/etc") {
            // A restore leaves most settings as the packages bring them.
            item.is_transient = !item.origin.restored.is_empty() && item.origin.restored != good.origin.restored;
            is_replaced = !item.is_transient && good.origin.machine != now.machine;
        }
    }
    let is_due = |name: &String, it: &Record| {
        let file = name.trim_prefix("sqlite://");
        let had_it = before.layout.folders.contains(name) || before.layout.sqlite.contains(file);
        it.suspect.is_some() || had_it || before.servers.iter().any(|it| it.databases.contains(name))
    };
    let is_lasting = |name: &str, it: &Record| {
        it.expected().is_some() || is_in(name, "/home") && !name.contains('.') && !it.is_volatile
    };
    let due = ledger.items.iter().filter(|(name, it)| is_due(name, it) && !items.iter().any(|it| it.name == **name));
    let lost = due.filter(|(name, it)| is_replaced || is_lasting(name, it) && !is_explained(name, before, now));
    let mut lost = Vec::from_iter(lost.map(|(name, _)| match name.starts_with('/') || name.starts_with("sqlite:") {
        true => (name.clone(), "is gone: is its disk mounted?"),
        false => (name.clone(), "is gone, or its server is down or doesn't let root log in"),
    }));
    let new = Vec::from_iter(
        items.iter().filter(|it| !is_replaced && it.name.starts_with('/') && !ledger.items.contains_key(&it.name)),
    );
    for (name, _) in lost.clone().iter().filter(|it| it.0.starts_with('/')).take(MOST_RENAMED) {
        let good = &ledger.items[name];
        let has_its_files = |it: &&Item| {
            good.compare(host, it).is_ok_and(|(verdict, seen)| verdict <= Verdict::Doubtful && !seen.matches.is_empty())
        };
        if new.iter().take(MOST_RENAMED).any(has_its_files) {
            lost.retain(|it| !is_in(it.0.trim_start_matches("sqlite://"), name));
        }
    }
    if is_replaced && !ledger.items["/etc"].is_named("/etc", &input.answers.accept) {
        items.retain(|it| it.name != "/etc");
        lost.push(("/etc".to_owned(), "is that of another installation, which wasn't restored"));
    }
    items.extend(lost.into_iter().map(|(name, why)| Item {
        name,
        groups: [input.name.clone()].into(),
        source: Source::Gone(why.to_owned()),
        is_transient: false,
        origin: Origin::default(),
    }));
    Ok(items)
}

/// True if an item is saved in another way now, or went with its package, its unit, its user or its version.
fn is_explained(name: &str, before: &Profile, now: &Profile) -> bool {
    let path = name.trim_prefix("sqlite://");
    if now.layout.leaves_out(path) || now.layout.locked.contains(path) || now.layout.saves(name) {
        return true;
    }
    let Some(folder) = before.layout.folders.iter().find(|it| is_in(path, it) && !now.layout.folders.contains(*it))
    else {
        return false;
    };
    let names = |it: &Profile| {
        let units = it.enabled.iter().map(|it| stem(it).to_owned());
        BTreeSet::from_iter(it.packages.keys().chain(it.users.keys()).cloned().chain(units))
    };
    let is_namesake = |it: &String| it.split('-').next() == file_name(folder).split('-').next();
    let shape = |path: &str| path.replace(|c: char| c.is_ascii_digit(), "");
    is_among("/var/lib /opt /home", folder)
        && (names(before).difference(&names(now)).any(is_namesake)
            || is_in(folder, "/opt")
                && folder.contains('.')
                && now.layout.folders.iter().any(|it| shape(it) == shape(folder)))
}
