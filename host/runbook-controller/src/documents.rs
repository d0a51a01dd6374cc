//! Produces the report of a run, and the printable sheet of a runbook.

use std::collections::BTreeMap;
use std::path::Path;

use runbook_language::plan::{Host, Step, Transport};
use runbook_model::manifest::description::BY_HAND;
use runbook_model::words;
use runbook_report::report::{Report, html, markdown};
use runbook_report::sheet::{Sheet, SheetLogin, SheetSource};

use crate::error::{ControllerError, ErrorKind};
use crate::frontend::Frontend;
use crate::inventory::Inventory;
use crate::{clock, describe, files, launch, run_folders, session, ssh_config, steps};

/// The format of a document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DocumentFormat {
    /// Markdown.
    Markdown,
    /// A single HTML page.
    Html,
}

/// Renders the report of a run, by the run's full name.
pub fn report(run: &str, format: DocumentFormat) -> Result<String, ControllerError> {
    let report =
        Report::of(run_folders::read(run)?).map_err(|error| ControllerError::invalid(format!("{run}: {error}")))?;
    let zone = clock::local_time();
    let text = match format {
        DocumentFormat::Markdown => markdown::markdown(&report, &zone),
        DocumentFormat::Html => html::html(&report, &zone),
    };
    text.map_err(ControllerError::internal)
}

/// Renders a runbook as a sheet for paper, and warns about the steps that it can't describe.
///
/// Targets are only contacted, and secrets only read, if an action can describe its work from what it finds today and
/// `offline` is false. If that fails, the sheet has the action's general instructions.
pub async fn sheet(
    file: &Path,
    vars: &[(String, String)],
    format: DocumentFormat,
    offline: bool,
    frontend: &Frontend,
) -> Result<String, ControllerError> {
    let session = session::prepare_without_secrets(file, vars, frontend).await?;
    let (runbook, inventory, scope) = (session.runbook.clone(), session.inventory.clone(), session.scope());
    let mut actions = BTreeMap::new();
    steps::walk(&runbook, &mut |step: &Step| {
        actions.extend(session.catalog.action_of(&step.uses).map(|action| (step.uses.to_string(), action.clone())));
    });
    let recover = crate::init::home::recover_commands(&session);
    let records = launch::plan_offline(session, frontend).await?.records;

    let (mut described, mut not_described) = (BTreeMap::new(), Ok(String::new()));
    if offline {
        not_described = Err("the sheet was printed offline".to_owned());
    } else if actions.values().any(|action| describe::has_output(action, BY_HAND)) {
        match describe::plan(file, vars, frontend).await {
            Ok(found) => described.extend(found.into_iter().map(|it| (it.instance, it.by_hand))),
            Err(error) if error.kind == ErrorKind::Cancelled => return Err(error),
            Err(error) => not_described = Err(error.message),
        }
    }

    let over_ssh = inventory.hosts.values().filter(|host| host.transport == Transport::Ssh);
    let logins = over_ssh.filter_map(|host| match login(host, &inventory) {
        Ok(login) => Some((host.name.clone(), login)),
        Err(error) => {
            frontend.hint(&format!("the sheet doesn't say how to log in to {}: {error}", host.name));
            None
        }
    });
    let logins = logins.collect();
    let source = SheetSource {
        printed_at: jiff::Timestamp::now().to_zoned_datetime(clock::local_time()).strftime("%Y-%m-%d").to_string(),
        program: env!("CARGO_PKG_VERSION").to_owned(),
        folder: inventory.folder,
        home: inventory.home,
        scope,
        repositories: runbook.repositories.clone(),
        hosts: inventory.hosts,
        logins,
        clusters: inventory.clusters,
        actions,
        records,
        described,
        not_described,
    };
    let mut sheet = Sheet::new(&runbook, &source);
    sheet.recover = recover;

    for reason in sheet.unread.iter().filter(|_| !offline) {
        frontend.hint(&format!("the backup wasn't read, so the sheet has general instructions for {reason}"));
    }
    if !sheet.undescribed.is_empty() {
        let (count, ids) = (words::count(sheet.undescribed.len(), "step"), sheet.undescribed.join(", "));
        frontend.hint(&format!("the sheet has no commands for {count}: {ids}. Add `manual = \"...\"` to each"));
    }
    match format {
        DocumentFormat::Markdown => sheet.markdown().map_err(ControllerError::internal),
        DocumentFormat::Html => sheet.html().map_err(ControllerError::internal),
    }
}

/// Returns the commands and keys for logging in to each address of a host.
fn login(host: &Host, inventory: &Inventory) -> Result<SheetLogin, ControllerError> {
    let mut found = SheetLogin::default();
    for address in &host.addresses {
        let login = ssh_config::login(&Host { addresses: vec![address.clone()], ..host.clone() }, inventory)?;
        found.commands.push(login.command());
        let files = login.jumps.iter().chain([&login]).flat_map(|hop| &hop.key_files);
        found.key_files.extend(files.map(|file| file.display().to_string()));
    }
    found.key_files.sort();
    found.key_files.dedup();
    Ok(found)
}

/// Writes a document to a file that the user named.
pub fn save(file: &Path, text: &str) -> Result<(), ControllerError> {
    files::write(file, text)
}
