//! The recoveries of 0.4.0, whose copies have no stored base, and the faults of earlier copies.
//!
//! They are in the crate's folder `history/`, which never changes.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use serde::Deserialize;

use super::Recovery;
use super::base::RecoveryText;

static HISTORIES: LazyLock<BTreeMap<String, RecoveryHistory>> =
    LazyLock::new(|| toml::from_str(include_str!("../../history/faults.toml")).expect("a test reads it"));

/// The versions of a recovery up to 0.4.0, which were numbered from 1.
#[derive(Deserialize)]
pub(super) struct RecoveryHistory {
    /// The number of the version in 0.4.0.
    pub(super) newest: usize,
    #[serde(default)]
    fault: Vec<KnownFault>,
}

#[derive(Deserialize)]
struct KnownFault {
    /// The number of the version that corrected it.
    before: usize,
    text: String,
}

impl RecoveryHistory {
    /// Returns the faults of the version with this number.
    pub(super) fn faults_of(&self, number: usize) -> Vec<String> {
        self.fault.iter().filter(|fault| number < fault.before).map(|fault| fault.text.clone()).collect()
    }
}

impl Recovery {
    /// Returns its history. `None` for a recovery that came after 0.4.0.
    pub(super) fn history(&self) -> Option<&'static RecoveryHistory> {
        HISTORIES.get(self.name)
    }

    /// Returns its text in 0.4.0. `None` for a recovery that came later.
    pub(super) fn text_of_0_4(&self) -> Option<RecoveryText> {
        let files = crate::embedded::files().recoveries_of_0_4.iter().find(|files| files.name == self.name)?;
        Some(RecoveryText::new(files.text, files.extra_files))
    }
}

#[cfg(test)]
mod tests {
    use runbook_model::delta::sha256;

    use super::*;

    /// Users have copies of these texts, and `update` would take any difference for an edit of theirs.
    #[test]
    fn the_recoveries_of_0_4_0_never_change() {
        let mut all = String::new();
        for name in HISTORIES.keys() {
            let recovery = Recovery::find(name).expect("a released recovery stays");
            let RecoveryText { text, extra_files } = recovery.text_of_0_4().expect("it is embedded");
            all.push_str(&text);
            all.extend(extra_files.into_values());
        }
        assert_eq!(sha256(all.as_bytes()), "9cc0192ef80227c639b0fe7e3378d53531dadd72d6ca809eda978a73a94c1ede");
    }
}
