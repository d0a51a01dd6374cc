//! Stores each script once in a component's manifest, however many asks have it.

use std::fmt;

use crate::Manifest;

const OPEN: &str = "${script:";

/// The most bytes that the scripts of all asks may have together.
const MOST_BYTES: usize = 16 << 20;

/// The reason why the scripts of a manifest can't be filled in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ScriptError {
    /// An ask refers to a script that isn't there.
    Missing,
    /// The asks would become too large.
    TooLarge,
}

impl fmt::Display for ScriptError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missing => write!(f, "an ask refers to a script that isn't in `scripts`"),
            Self::TooLarge => write!(f, "with their scripts, the asks are larger than {} MiB", MOST_BYTES >> 20),
        }
    }
}

impl std::error::Error for ScriptError {}

impl Manifest {
    fn arguments(&mut self) -> impl Iterator<Item = &mut String> {
        self.actions.iter_mut().flat_map(|action| &mut action.asks).flat_map(|ask| ask.on.argv.iter_mut().flatten())
    }

    /// Moves the scripts that several asks have into [`Manifest::scripts`].
    pub fn share_scripts(&mut self) {
        let mut all = Vec::from_iter(self.arguments().filter(|it| it.contains('\n')).map(|it| it.clone()));
        all.sort();
        let shared = Vec::from_iter(all.chunk_by(|a, b| a == b).filter_map(|same| same.get(1).cloned()));
        for argument in self.arguments() {
            if let Ok(index) = shared.binary_search(argument) {
                *argument = format!("{OPEN}{index}}}");
            }
        }
        self.scripts = shared;
    }

    /// Puts the shared scripts back into their asks.
    ///
    /// # Errors
    ///
    /// A script is missing, or the result is too large.
    pub fn fill_in_scripts(&mut self) -> Result<(), ScriptError> {
        let (scripts, mut left) = (std::mem::take(&mut self.scripts), MOST_BYTES);
        for argument in self.arguments().filter(|_| !scripts.is_empty()) {
            let Some(index) = argument.strip_circumfix(OPEN, '}') else { continue };
            let script = index.parse().ok().and_then(|index: usize| scripts.get(index)).ok_or(ScriptError::Missing)?;
            left = left.checked_sub(script.len()).ok_or(ScriptError::TooLarge)?;
            argument.clone_from(script);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn manifest(argv: &[&str], scripts: &[&str]) -> Manifest {
        let ask = json!({ "call": "ssh.observe", "on": { "argv": argv }, "reason": "r" });
        let action = json!({ "name": "a", "summary": "s", "ask": [ask] });
        let all = json!({ "name": "p", "version": "1.0.0", "summary": "s", "action": [action], "scripts": scripts });
        serde_json::from_str(&all.to_string()).expect("it is a manifest")
    }

    #[test]
    fn a_repeated_script_is_stored_once_and_comes_back() {
        let written = manifest(&["sh", "sh", "twice\n", "once\n", "twice\n"], &[]);
        let mut stored = written.clone();
        stored.share_scripts();
        assert_eq!(stored, manifest(&["sh", "sh", "${script:0}", "once\n", "${script:0}"], &["twice\n"]));
        assert_eq!((stored.fill_in_scripts(), stored), (Ok(()), written));
    }

    #[test]
    fn wrong_references_and_endless_repetition_are_refused() {
        assert_eq!(manifest(&["${script:1}"], &["a\n"]).fill_in_scripts(), Err(ScriptError::Missing));
        let large = "a".repeat(1 << 20);
        assert_eq!(manifest(&["${script:0}"; 17], &[&large]).fill_in_scripts(), Err(ScriptError::TooLarge));
    }
}
