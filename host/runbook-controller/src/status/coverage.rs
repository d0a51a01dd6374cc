//! Shows what the last night has found on each host: its disks, services and guests, and the risks of a reboot.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use runbook_report::sheet::shell_quote;
use runbook_report::status::{Fact, FactState, HostCoverage, one_line};

use super::evidence::{Evidence, RunbookEvidence};
use super::verdict::{Urgency, Verdict};
use crate::error::ControllerError;
use crate::{clock, files};

/// The file in a folder with the things that need no backup, each as HOST:NAME on a line.
pub(crate) const WAIVED_FILE: &str = "waived.txt";

/// The start of the name of a whole host's backup.
pub(crate) const SYSTEM: &str = "system_";

/// The most lines that are taken from one host.
const MAX_LINES: usize = 500;

fn waivers(folder: &Path) -> Result<String, ControllerError> {
    let path = folder.join(WAIVED_FILE);
    if path.exists() { files::read_text(&path).map_err(ControllerError::usage) } else { Ok(String::new()) }
}

pub(super) fn judge(folder: &Path, evidence: &Evidence, verdict: &mut Verdict) -> Vec<HostCoverage> {
    let waived = waivers(folder).inspect_err(|it| verdict.unreadable(&folder.join(WAIVED_FILE), &it.message));
    let waived = BTreeSet::from_iter(waived.iter().flat_map(|it| it.lines()).map(str::trim));
    let all = evidence.runbooks.iter().flat_map(RunbookEvidence::all_runs).flat_map(|(run, _)| &run.backups);
    let mut all = Vec::from_iter(all.filter(|it| !it.coverage.is_empty() && evidence.inventory.contains_key(&it.on)));
    all.sort_by_key(|it| (!verdict.is_future(it.at), it.at));

    let mut hosts = Vec::new();
    for (host, night) in BTreeMap::from_iter(all.into_iter().map(|it| (it.on.trim_start_matches("host "), it))) {
        let mut own =
            HostCoverage { host: one_line(host), summary: String::new(), facts: Vec::new(), open: Vec::new() };
        for line in night.coverage.lines().take(MAX_LINES) {
            let [state, name, text] = Vec::from_iter(line.splitn(3, '\t'))[..] else { continue };
            let address = one_line(&format!("{host}:{name}"));
            let (sign, word) = match state {
                _ if name.is_empty() => {
                    own.summary = format!("{}, as of {}", one_line(text), verdict.ago(night.at));
                    continue;
                }
                "saved" => (FactState::Good, "is saved"),
                "fragile" => (FactState::Unknown, "wouldn't survive a reboot"),
                _ if state == "waived" || waived.contains(&*address) => (FactState::Neutral, "is waived"),
                _ => (FactState::Bad, "is unprotected"),
            };
            own.facts.push(Fact::new(sign, format!("{name} {word}: {text}"), Some(night.at)));
            if sign == FactState::Bad {
                let waive = verdict.status_command(&format!("--waive {}", shell_quote(&address)));
                let save = match night.subject.starts_with(SYSTEM) {
                    true => {
                        name.starts_with('/').then(|| format!("runbook backup --include {}", shell_quote(&address)))
                    }
                    false => Some(format!("runbook init --system {}", shell_quote(host))),
                };
                let advice = save.map(|it| format!(" `{it}` saves it.")).unwrap_or_default();
                let text =
                    format!("{name} on {host} is unprotected ({text}).{advice} If it needs no backup, waive it.");
                verdict.add(Urgency::Unprotected, text, Some(waive));
                own.open.push(address);
            }
        }
        hosts.push(own);
    }
    hosts
}

/// Notes that some unprotected things need no backup. Each is HOST:NAME, or HOST for all that it has today.
pub fn waive(folder: &Path, words: &[String]) -> Result<(), ControllerError> {
    let verdict = &mut Verdict::new(folder, clock::now_ms());
    let (hosts, mut text) = (judge(folder, &Evidence::collect(folder, verdict)?, verdict), waivers(folder)?);
    for word in words {
        let is_meant = |it: &&String| *it == word || it.split(':').next() == Some(word);
        let meant = Vec::from_iter(hosts.iter().flat_map(|it| &it.open).filter(is_meant).map(String::as_str));
        if meant.is_empty() && !text.lines().any(|it| it == word) {
            return Err(ControllerError::usage(format!("nothing unprotected is named {word}"))
                .hint("write HOST:NAME, as `runbook status` does"));
        }
        text = text.lines().chain(meant).flat_map(|it| [it, "\n"]).collect();
    }
    files::write(&folder.join(WAIVED_FILE), text)
}
