//! `default-class`: makes OpenEBS the storage of the PVCs that name no class.

use runbook_sdk::prelude::*;

use crate::json::{annotation, name};

const IS_DEFAULT: &str = "storageclass.kubernetes.io/is-default-class";

/// The inputs of `default-class`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The storage class.
    #[input(default = "openebs-hostpath", min_length = 1)]
    class: String,
}

pub(crate) fn converge(Wanted { class }: Wanted) -> Result<()> {
    let cluster = Cluster::target()?;
    let all: Vec<Value> = cluster.list(&Selector::new("StorageClass"))?;
    ensure!(all.iter().any(|it| name(it) == class), "there is no storage class {class}: run `microk8s enable openebs`");
    let others =
        Vec::from_iter(all.iter().filter(|it| annotation(it, IS_DEFAULT) == Some("true") && name(it) != class));
    if let Some(chosen) = others.iter().find(|it| it["provisioner"] != "microk8s.io/hostpath") {
        warn!("{} stays the default storage class", name(chosen));
        return Ok(());
    }
    let set = |class: &str, value: &str, summary: String| {
        let patch = json!({ "metadata": { "annotations": { IS_DEFAULT: value } } });
        cluster.patch_merge(&ObjectRef::new("StorageClass", class), &patch).summary(summary).run().map(drop)
    };
    set(&class, "true", format!("make {class} the default storage class"))?;
    others.into_iter().map(name).try_for_each(|other| set(other, "false", format!("stop using {other} by default")))
}
