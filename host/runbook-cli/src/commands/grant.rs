//! `runbook grant`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::path::Path;

use runbook_controller::catalog::Catalog;
use runbook_controller::error::ControllerError;
use runbook_controller::grants::{self, GrantProposal};
use runbook_controller::run_folders;
use runbook_controller::steps::walk;
use runbook_language::plan::{Runbook, Uses};
use runbook_model::consent::{self, GrantedPower};
use runbook_model::exit_code;
use runbook_model::manifest::Ask;
use runbook_packs::lock::{LockedPlugin, Use};

use crate::display::{Styles, print, safe};
use crate::{args, frontend, prompts};

/// Shows what third-party plugins ask for, asks for consent, and writes the lock file.
pub(crate) fn run(args: &args::Grant) -> Result<u8, ControllerError> {
    match (&args.unused, &args.file) {
        (Some(run), _) => unused(run),
        (None, Some(file)) => grant(args, file),
        (None, None) => Err(ControllerError::usage("say which runbook")),
    }
}

fn grant(args: &args::Grant, file: &Path) -> Result<u8, ControllerError> {
    let proposal = GrantProposal::new(file, &args.signers.file(), args.allow_older, &frontend::plain())?;
    let lock_path = proposal.lock_path().to_owned();
    if proposal.changes_nothing() {
        print(&match proposal.entries.len() {
            0 => format!("{}: all plugins are part of the program: there is nothing to grant", file.display()),
            _ => format!("{}: {} grants what is asked for already", file.display(), lock_path.display()),
        });
        return Ok(exit_code::SUCCESS);
    }

    show_proposal(&proposal);
    let needs_consent = proposal.needs_consent();
    if needs_consent && !args.yes {
        ask_for_consent(file)?;
    }
    proposal.save()?;
    print(&format!(
        "{}: written{}",
        lock_path.display(),
        if needs_consent { "" } else { "; nothing new was asked for" }
    ));
    Ok(exit_code::SUCCESS)
}

/// Shows the origin and permissions of each plugin, and marks the permissions that are new.
pub(super) fn show_proposal(proposal: &GrantProposal) {
    for entry in &proposal.entries {
        let before = proposal.granted_before(&entry.plugin);
        let _ = show(&mut anstream::stdout().lock(), &proposal.loaded.runbook, &proposal.loaded.catalog, entry, before);
    }
}

fn ask_for_consent(file: &Path) -> Result<(), ControllerError> {
    if !prompts::can_ask() {
        return Err(ControllerError::usage("a person has to agree, and there is no terminal; nothing was written")
            .hint(format!("runbook grant {} --yes, when you have read the above", file.display())));
    }
    if prompts::confirm("Grant this?") {
        return Ok(());
    }
    Err(ControllerError::cancelled("not granted; nothing was written"))
}

/// Shows a plugin's origin and permissions. Those that `before` doesn't have are marked.
fn show(
    out: &mut impl Write,
    runbook: &Runbook,
    catalog: &Catalog,
    Use { plugin, pack }: &Use,
    before: Option<&LockedPlugin>,
) -> io::Result<()> {
    let (bold, dim) = (Styles::BOLD, Styles::DIM);
    let Some(loaded) = catalog.loaded(&plugin.name) else { return Ok(()) };
    let was = before.filter(|before| before.version != plugin.version);
    let was = was.map(|before| format!(" (granted: {})", before.version)).unwrap_or_default();
    writeln!(out, "{bold}{} {}{bold:#}{was}  {}", plugin.name, plugin.version, safe(&loaded.manifest.summary))?;
    match pack {
        Some(pack) => {
            let called = plugin.in_pack.as_ref().map(|name| format!(", where it is called {name}")).unwrap_or_default();
            writeln!(out, "  {dim}from the pack {} {} {}{called}{dim:#}", pack.source, pack.version, pack.digest)?;
            writeln!(out, "  {dim}signed by {}{dim:#}", pack.signer)?;
        }
        None => {
            let path = plugin.source.as_deref().unwrap_or_default();
            writeln!(out, "  {dim}from the file {} {}, which nobody signed{dim:#}", safe(path), plugin.digest)?;
        }
    }

    let granted = before.map(|before| before.granted.as_slice()).unwrap_or_default();
    for (action, places) in places(runbook, &plugin.name) {
        let Some(action) = catalog.find(&plugin.name, &action) else { continue };
        writeln!(out, "\n  {bold}{}{bold:#} may do this {}:", action.name, places)?;
        for ask in &action.asks {
            show_ask(out, &action.name, ask, granted)?;
        }
        if action.asks.is_empty() {
            writeln!(out, "    nothing that needs to be granted")?;
        }
    }
    for gone in consent::missing(granted, &plugin.granted) {
        writeln!(out, "  {dim}- {} (no longer asked for){dim:#}", safe(&gone.to_string()))?;
    }
    writeln!(out)
}

fn show_ask(out: &mut impl Write, action: &str, ask: &Ask, granted: &[GrantedPower]) -> io::Result<()> {
    let (dim, good, perhaps) = (Styles::DIM, Styles::CHANGE, Styles::PERHAPS);
    let power = GrantedPower::of(action, ask);
    let words = safe(&consent::describe_power(ask.call, &ask.on, ask.privileged));
    let is_new = consent::missing(std::slice::from_ref(&power), granted).len() == 1;
    if is_new {
        writeln!(out, "    {good}+ {words}{good:#}")?;
    } else {
        writeln!(out, "      {words}")?;
    }
    writeln!(out, "        {dim}{}{dim:#}", safe(&ask.reason))?;
    if consent::runs_during_plan(ask.call) {
        writeln!(out, "        {perhaps}runs during plan, too{perhaps:#}")?;
    }
    if let Some(consequence) = &ask.irreversible {
        writeln!(out, "        {perhaps}cannot be undone: {}{perhaps:#}", safe(consequence))?;
    }
    Ok(())
}

/// Describes for each action of a plugin where it is used: "in the step a, b on n1, n2 and the cluster home".
fn places(runbook: &Runbook, plugin: &str) -> BTreeMap<String, String> {
    #[derive(Default)]
    struct ActionUses {
        steps: Vec<String>,
        hosts: BTreeSet<String>,
        clusters: BTreeSet<String>,
    }
    let mut found: BTreeMap<String, ActionUses> = BTreeMap::new();
    walk(runbook, &mut |step| {
        let Uses::Action { plugin: used, action } = &step.uses else { return };
        if used == plugin {
            let place = found.entry(action.clone()).or_default();
            place.steps.push(step.id.clone());
            place.hosts.extend(step.hosts());
            place.clusters.extend(step.cluster.clone());
        }
    });
    let words = |place: ActionUses| {
        let list = |names: BTreeSet<String>| names.into_iter().collect::<Vec<_>>().join(", ");
        let mut on = Vec::new();
        if !place.hosts.is_empty() {
            on.push(list(place.hosts));
        }
        if !place.clusters.is_empty() {
            on.push(format!("the cluster {}", list(place.clusters)));
        }
        let steps = format!("in the step {}", place.steps.join(", "));
        if on.is_empty() { steps } else { format!("{steps} on {}", on.join(" and ")) }
    };
    found.into_iter().map(|(action, place)| (action, words(place))).collect()
}

/// Lists the permissions that a run was granted but didn't use.
fn unused(run: &str) -> Result<u8, ControllerError> {
    let run = run_folders::find(Some(run))?;
    let plugins = grants::unused_in_run(&run, &frontend::plain())?;
    let mut out = anstream::stdout().lock();
    if plugins.is_empty() {
        let _ = writeln!(out, "all plugins of the run {run} are part of the program");
    }
    for plugin in plugins {
        let (bold, dim) = (Styles::BOLD, Styles::DIM);
        let (count, granted) = (plugin.unused.len(), plugin.granted);
        let _ =
            writeln!(out, "{bold}{}{bold:#}  {dim}{count} of {granted} grants not used in {run}{dim:#}", plugin.plugin);
        for power in &plugin.unused {
            let _ = writeln!(out, "  {}", safe(&power.to_string()));
        }
    }
    Ok(exit_code::SUCCESS)
}
