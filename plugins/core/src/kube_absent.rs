//! `kube-absent`: an object of Kubernetes is not there.

use runbook_sdk::Condition;
use runbook_sdk::prelude::*;

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Kind of the object, such as "Deployment" or "Certificate.cert-manager.io".
    #[input(pattern = "^[A-Z][A-Za-z0-9]*([.][a-z0-9.-]+)?$")]
    kind: String,
    /// Name of the object.
    #[input(min_length = 1)]
    name: String,
    /// Its namespace. By default, the one of the kubeconfig's context, or else `default`, if its kind has namespaces.
    #[input(min_length = 1)]
    namespace: Option<String>,
    /// How long to wait until it's gone. A finalizer or a pod's grace period may delay that.
    #[input(pattern = "^([0-9]+(ms|s|m|h|d))+$", default = "5m")]
    timeout: Period,
}

/// What takes data along when it goes.
const WITH_DATA: [&str; 4] = ["Namespace", "PersistentVolume", "PersistentVolumeClaim", "CustomResourceDefinition"];

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let cluster = Cluster::target()?;
    let kind = runbook_sdk::ResourceKind::named(&wanted.kind);
    if WITH_DATA.contains(&kind.kind.as_str()) {
        invalid!("removing a {} also deletes data: make a backup, then use kubectl", wanted.kind);
    }
    let namespace = match wanted.namespace {
        Some(namespace) => Some(namespace),
        None => cluster.default_namespace(&kind)?,
    };
    let object = ObjectRef::new(kind, wanted.name).maybe_namespace(namespace.as_deref());
    cluster.delete(&object).run()?;
    // In a plan there is nothing to wait for.
    cluster.wait(&object, &Condition::Absent, wanted.timeout).if_known()?;
    Ok(())
}
