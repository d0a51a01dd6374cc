//! Repeats a check while a cluster settles.

use runbook_sdk::prelude::*;
use runbook_sdk::run::{Probe, wait_until};

/// Repeats a check until it passes. Conflicts and invalid inputs end it at once, since waiting doesn't mend them.
///
/// After the timeout, it fails with the last finding. So does a plan, which can't wait.
pub(crate) fn patiently<T>(what: &str, timeout: Period, mut check: impl FnMut() -> Result<T>) -> Result<T> {
    let mut finding = None;
    let waited = wait_until(what, timeout, Period::seconds(5), || match check() {
        Err(error) if matches!(error.kind(), Kind::Failed | Kind::Unreachable | Kind::TimedOut) => {
            Ok(Probe::NotYet(finding.insert(error).message().to_owned()))
        }
        checked => checked.map(Probe::Ready),
    });
    match (waited, finding) {
        (Err(error), Some(finding)) if matches!(error.kind(), Kind::TimedOut | Kind::Unknown) => {
            // The finding is certain, even though the end of the wait isn't.
            let _ = Err::<(), _>(error).if_known();
            Err(finding)
        }
        (waited, _) => waited,
    }
}
