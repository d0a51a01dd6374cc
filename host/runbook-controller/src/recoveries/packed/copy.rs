//! Copies a recovery of a pack into the current folder.

use std::path::Path;

use runbook_model::words::safe;
use toml::Table;

use super::PackRecovery;
use crate::error::ControllerError;
use crate::files;
use crate::frontend::Frontend;
use crate::grants::GrantProposal;
use crate::recoveries::origin::with_record;
use crate::recoveries::{CopyEvent, answers, hosts_file, provide_hosts};
use crate::third_party::SignersFile;

impl PackRecovery {
    /// Checks that the recovery can be copied into the current folder, and returns the grants that it needs there.
    /// Nothing is written.
    pub fn prepare_copy(&self, frontend: &Frontend) -> Result<GrantProposal, ControllerError> {
        let file = self.file();
        let is_taken = |path: &str, bytes: &[u8]| exists(path) && !has_content(path, bytes);
        let different = self.extra_files.iter().find(|(path, bytes)| is_taken(path, bytes));
        let taken = match different {
            _ if exists(&file) => Some(format!("{file} is there already")),
            Some((path, _)) => Some(format!("{path} is there already, and differs from the pack's")),
            None => None,
        };
        if let Some(taken) = taken {
            return Err(ControllerError::usage(taken).hint("go to another folder, or remove it"));
        }
        let file = Path::new(&file);
        // A lock may still have the entries of a removed copy, whose version doesn't matter.
        GrantProposal::of_loaded(self.load(file, frontend)?, file, &SignersFile::from_env(), true)
    }

    /// Writes the copy and its grants, to which the user must have agreed. If the frontend is interactive, the user is
    /// asked for the defaults of inputs, and for the hosts.
    pub fn copy(
        &self,
        grants: GrantProposal,
        frontend: &Frontend,
        report: &dyn Fn(CopyEvent<'_>),
    ) -> Result<(), ControllerError> {
        let shared = if self.needs_hosts() { hosts_file::answers() } else { Table::new() };
        let is_interactive = frontend.prompts.is_interactive();
        let ask = |question: &str| if is_interactive { frontend.ask(&safe(question)) } else { Ok(String::new()) };
        let text = answers::fill_in(&self.text, &shared, &Table::new(), &ask)?;
        if self.needs_hosts() {
            provide_hosts(&self.labels(), frontend, report)?;
        }

        for (path, bytes) in &self.extra_files {
            if has_content(path, bytes) {
                report(CopyEvent::Kept(path));
                continue;
            }
            files::write_new_bytes(Path::new(path), bytes)?;
            report(CopyEvent::Wrote(path));
        }
        if !grants.changes_nothing() {
            let lock = grants.lock_path().display().to_string();
            grants.save()?;
            report(CopyEvent::Wrote(&lock));
        }
        let file = self.file();
        files::write_new(&file, &with_record(&text, &self.full_name(), &self.pack.config.version))?;
        report(CopyEvent::WroteRunbook(&file));
        Ok(())
    }
}

/// True for a broken link, too.
fn exists(path: &str) -> bool {
    Path::new(path).symlink_metadata().is_ok()
}

fn has_content(path: &str, bytes: &[u8]) -> bool {
    Path::new(path).is_file() && runbook_files::read(path).is_ok_and(|found| found == bytes)
}
