//! `check-source`: fails if `seed` wouldn't find its files. It needs no cluster, so it can run before there is one.

use runbook_sdk::prelude::*;

use crate::wanted::Set;

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The `source` of `volume/seed`: a file on this computer, or a folder.
    #[input(min_length = 1)]
    source: ControllerPath,
}

pub(crate) fn converge(Wanted { source }: Wanted) -> Result<()> {
    // The PVC plays no part in finding the files.
    let seed = serde_json::from_value(json!({ "namespace": "any", "claim": "any", "source": &*source }))?;
    Set::collect(&seed).map(drop)
}
