//! `copy-claims`: copies stopped PVCs on their node if the repository depends on their apps, such as a DNS server, an
//! ingress or a VPN, and those that only a pod reaches. The copies are saved when the apps run again.

use runbook_backup_core::Trouble;
use runbook_sdk::prelude::*;

use super::pod::{self, Window};
use super::record::text;
use super::stage::{claims_on, script, temporary};
use super::workloads::{self, Workload};
use crate::repository;
use crate::store::{self, Login, Store};

/// The inputs of `copy-claims`.
#[derive(Input)]
pub(crate) struct CopyInput {
    #[input(flatten)]
    login: Login,
    /// The namespace.
    #[input(pattern = "^[a-z0-9-]+$")]
    namespace: String,
    /// Its PVCs, from `volume/locate`. Those of other nodes are passed over.
    claims: Vec<Value>,
    /// The image of the pod through which a volume is copied. It needs `sh` and `tar`.
    #[input(default = "docker.io/library/debian:12-slim")]
    image: String,
}

/// The outputs of `copy-claims`.
#[derive(Output)]
pub(crate) struct Copied {
    /// True if the folders were copied, too, and have to be saved when the apps run again.
    has_copies: bool,
}

pub(crate) fn converge(input: CopyInput) -> Result<Copied> {
    let (machine, namespace) = (Machine::target("host")?, input.namespace.as_str());
    let store = Store { machine: &machine, login: &input.login };
    let is_stopped = |it: &&Workload| input.claims.iter().any(|claim| it.mounts(text(claim, "/name")));
    let is_remote = !input.login.repository.as_plain().is_some_and(|place| place.starts_with('/'));
    // A name may still be cached when the repository is tried, and expire during the copy.
    let must_copy = claims_on(&machine, &input.claims).any(|claim| claim["through_pod"] != true)
        && is_remote
        && (workloads::list(&Cluster::target()?, namespace)?.iter().filter(is_stopped).any(Workload::serves_dns)
            || store.trouble().if_known()?.flatten().is_some_and(|(trouble, _)| trouble != Trouble::Missing));

    for claim in claims_on(&machine, &input.claims).filter(|claim| must_copy || claim["through_pod"] == true) {
        let name = text(claim, "/name");
        let (key, path) = (format!("{namespace}/{name}"), text(claim, "/path"));
        let (copy, summary) = if claim["server"].is_object() {
            (
                pod::copy_database(&machine, namespace, &claim["server"], path),
                format!("copy {key} from its running PostgreSQL"),
            )
        } else if claim["through_pod"] == true {
            let window = Window::open(&Cluster::target()?, &key, &input.image, true, None)?;
            (window.script(&machine, "out", path), format!("copy {key} through a pod"))
        } else {
            let summary = format!("copy {key} on the node, to save it when its app runs again");
            (script(&machine, &["copy", namespace, name, path]), summary)
        };
        // `save` then fails for the missing copy, and saves the others.
        if let Outcome::Done(output) = temporary(copy, summary).run_unjudged()?
            && let Err(error) = repository::check(&output, &format!("copying {namespace}/{name}"))
        {
            let is_noticed = store::look(&machine, &["has-folder", namespace]).observe()?.success();
            ensure!(is_noticed, "{}", error.message());
            let other_way =
                if claim["server"].is_object() { "\n`live_databases = false` stops it instead" } else { "" };
            warn!("{}{other_way}", error.message());
        }
    }
    Ok(Copied { has_copies: must_copy })
}
