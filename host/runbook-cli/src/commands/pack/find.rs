//! `runbook pack index`, `search` and `show`.

use std::collections::BTreeMap;

use runbook_controller::clock;
use runbook_controller::error::ControllerError;
use runbook_controller::packs::{self, Offer, Sources};
use runbook_controller::third_party::{KnownIndex, withdrawal};
use runbook_model::words::count;
use runbook_packs::index::{Entry, INDEX};
use runbook_packs::laws::{self, KeptLaws};

use super::describe;
use crate::args;
use crate::display::{Styles, Width, ago, hint, print, safe, status};

/// Reads the user's indexes again.
pub(super) async fn sources(args: &args::Fetching) -> Result<Sources, ControllerError> {
    Sources::current(args.registry.options(), args.signers.file(), hint).await
}

/// Prints a line that is wrapped at the terminal's width.
pub(super) fn say(line: &str) {
    print(&Width::of(&std::io::stdout()).wrap(line, 2));
}

/// Runs a subcommand of `index`.
pub(super) async fn index(command: args::PackIndex) -> Result<(), ControllerError> {
    let describe = |known: &KnownIndex| {
        let read = ago(clock::now_ms().saturating_sub(known.read_at));
        say(&format!(
            "{}  {}: {}, read {read}",
            known.name,
            known.address(),
            count(known.index.packs.len(), "version")
        ));
    };
    match command {
        args::PackIndex::Add { address, name, ca } => {
            describe(&KnownIndex::add(&address, name.as_deref(), ca.as_deref()).await?);
        }
        args::PackIndex::List => match KnownIndex::all()?.as_slice() {
            [] => status("there is no index yet: runbook pack index add ADDRESS"),
            all => all.iter().for_each(describe),
        },
        args::PackIndex::Remove { name } => {
            KnownIndex::remove(&name)?;
            print(&format!("removed the index {name}"));
        }
        args::PackIndex::Build { folder, sources, registry } => {
            let index = packs::build_index(&folder, &sources, &registry.options()).await?;
            print(&format!("{}: {}", folder.join(INDEX).display(), count(index.packs.len(), "version")));
        }
        args::PackIndex::Withdraw { folder, pack, because } => {
            packs::withdraw(&folder, &pack, &because)?;
            say(&format!("{pack} is withdrawn in {}; upload or push that file", folder.join(INDEX).display()));
        }
    }
    Ok(())
}

/// Lists the packs that have all of the words.
pub(super) async fn search(args: &args::PackSearch) -> Result<(), ControllerError> {
    let Sources { indexes, .. } = sources(&args::Fetching::default()).await?;
    if indexes.is_empty() {
        return Err(ControllerError::usage("there is no index to search").hint("runbook pack index add ADDRESS"));
    }
    let fits = |entry: &&Entry| {
        let text = format!("{} {} {}", entry.name, entry.summary, entry.has.join(" ")).to_lowercase();
        args.words.iter().all(|word| text.contains(&word.to_lowercase()))
    };
    let mut found: BTreeMap<_, Vec<&Entry>> = BTreeMap::new();
    for known in &indexes {
        for entry in known.index.packs.iter().filter(fits) {
            found.entry((&entry.name, &known.name)).or_default().push(entry);
        }
    }
    for ((name, index), entries) in &found {
        let rank = |it: &&&Entry| (it.withdrawn.is_none(), it.version.pre.is_empty(), it.version.clone());
        let Some(Entry { version, summary, .. }) = entries.iter().max_by_key(rank) else { continue };
        let (bold, dim) = (Styles::BOLD, Styles::DIM);
        let state = if withdrawal(&indexes, name, version).is_some() { ", withdrawn" } else { "" };
        say(&format!("{bold}{name} {version}{bold:#}  {}  {dim}({index}{state}){dim:#}", safe(summary)));
    }
    if found.is_empty() {
        status("no pack has all of these words");
    }
    Ok(())
}

/// Prints a pack's name, summary and origin.
pub(super) fn show_head(Offer { pack, origin, .. }: &Offer) {
    let (bold, config) = (Styles::BOLD, &pack.config);
    say(&format!("{bold}{} {}{bold:#}  {}", config.name, config.version, safe(&config.summary)));
    print(&format!("from {}", safe(&origin.to_string())));
}

/// Shows all about a pack, without installing it.
pub(super) async fn show(args: &args::PackShow) -> Result<(), ControllerError> {
    let sources = sources(&args.fetching).await?;
    let offer = sources.offer(&args.source, true).await?;
    let (pack, signer) = (&offer.pack, sources.signer_of(&offer)?);
    let readme = pack.config.files.iter().find(|file| file.path.eq_ignore_ascii_case("README.md"));
    if let Some(text) = readme.and_then(|file| pack.file(&file.path)) {
        let text = runbook_model::text::read(text).unwrap_or_else(|why| format!("its README {why}"));
        text.lines().for_each(|line| say(&format!("| {}", safe(line))));
        print("");
    }
    let _ = describe::show(&mut anstream::stdout().lock(), pack);
    print("");
    let results = laws::of(pack);
    for plugin in &pack.config.plugins {
        say(&format!("laws of {}: {}", plugin.name, results.get(&plugin.name).map_or("no results".into(), of_laws)));
    }
    let is_withdrawn = |version| withdrawal(&sources.indexes, &pack.config.name, version).is_some();
    let versions = offer.versions.iter().rev();
    let versions = versions.map(|it| if is_withdrawn(it) { format!("{it} (withdrawn)") } else { it.to_string() });
    say(&format!("versions: {}", Vec::from_iter(versions).join(", ")));
    offer.withdrawn.iter().for_each(|why| say(&format!("{} is {why}", pack.config.version)));
    print(&format!("from {}", safe(&offer.origin.to_string())));
    match signer {
        Ok(trusted) => {
            say(&format!("signed by {}, whom you trust: {}", safe(&trusted.principals), trusted.fingerprint))
        }
        Err(keys) => keys.iter().for_each(|key| say(&format!("signed by an unknown key: {}", key.fingerprint()))),
    }
    Ok(())
}

fn of_laws(KeptLaws { cases, kept, not_judged, without_case }: &KeptLaws) -> String {
    let list = |laws: &[usize]| Vec::from_iter(laws.iter().map(usize::to_string)).join(", ");
    let kept = if kept.is_empty() { "none".to_owned() } else { list(kept) };
    let mut parts = vec![format!("{kept} kept in {}, on its author's computer", count(*cases, "case"))];
    parts.extend((!not_judged.is_empty()).then(|| format!("{} not judged", list(not_judged))));
    parts.extend((!without_case.is_empty()).then(|| format!("no case for {}", safe(&without_case.join(", ")))));
    parts.join("; ")
}
