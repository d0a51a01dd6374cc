//! What stands under `with`, and what later steps can refer to.

use std::collections::BTreeMap;

use runbook_sdk::prelude::*;

/// What stands under `with`.
#[derive(Debug, Clone, Input)]
pub(crate) struct Input {
    /// Namespace of the PVC.
    #[input(min_length = 1)]
    pub(crate) namespace: String,
    /// Name of the PersistentVolumeClaim. It stays the same.
    #[input(min_length = 1)]
    pub(crate) claim: String,
    /// Does nothing if the PVC has no volume yet, as on a new cluster. Its name still counts as misspelt if the namespace
    /// has other PVCs that could be moved.
    #[input(default = false)]
    pub(crate) may_be_missing: bool,
    /// The new storage class. It can also be one without a provisioner (static volumes).
    #[input(default = "openebs-hostpath", min_length = 1)]
    pub(crate) to_class: String,
    /// The storage class that the PVC must have now. Any other one is refused. By default, any class is accepted.
    pub(crate) from_class: Option<String>,
    /// Size of the new volume, such as "10Gi". It can't be smaller than before. By default, it stays the same.
    pub(crate) size: Option<String>,
    /// Access mode for the new volume, such as "ReadWriteOnce" for a shared PVC whose pods may all run on one node.
    /// By default, it stays the same.
    pub(crate) access_mode: Option<AccessMode>,
    /// Node that has the data. Only needed if neither the volume nor a running pod tells.
    #[input(min_length = 1)]
    pub(crate) node: Option<String>,
    /// Accepts an empty volume that doesn't tell which node its data are on. Otherwise, the step assumes that it's
    /// looking at the wrong node.
    #[input(default = false)]
    pub(crate) allow_empty: bool,
    /// Image of the copying pod. It needs a shell and GNU tar, or busybox (then without ACLs and extended attributes).
    /// It's only pulled if the node doesn't have it.
    #[input(default = "docker.io/library/debian:12-slim", min_length = 1, image = "name")]
    pub(crate) image: String,
    /// Requests and limits of the copying pod, as in a container's `resources`. Only needed if a quota or a policy demands them.
    pub(crate) resources: Option<BTreeMap<String, BTreeMap<String, String>>>,
    /// Keeps the old volume and its data. Once you've seen that the application works, set this to false: that deletes
    /// both.
    #[input(default = true)]
    pub(crate) keep_old: bool,
    /// Until the end of the step, pauses the Argo CD Applications, Flux Kustomizations and HelmReleases that manage the
    /// workload or the PVC.
    #[input(default = true)]
    pub(crate) pause_gitops: bool,
    /// More of them to pause, as KIND/NAMESPACE/NAME, if they can't be found by labels.
    #[input(default = [])]
    pub(crate) gitops: Vec<String>,
    /// How long copying may take. The step's own `timeout` must be longer.
    #[input(default = "60m")]
    pub(crate) timeout: Period,
}

impl Input {
    /// `NAMESPACE/NAME` of the PVC.
    pub(crate) fn key(&self) -> String {
        format!("{}/{}", self.namespace, self.claim)
    }
}

/// How many nodes and pods may use a volume at once.
#[derive(Debug, Clone, Copy, Input)]
pub(crate) enum AccessMode {
    #[input(name = "ReadWriteOnce")]
    Node,
    #[input(name = "ReadWriteOncePod")]
    Pod,
    #[input(name = "ReadWriteMany")]
    Many,
}

impl AccessMode {
    /// As Kubernetes calls it.
    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::Node => "ReadWriteOnce",
            Self::Pod => "ReadWriteOncePod",
            Self::Many => "ReadWriteMany",
        }
    }
}

/// Outputs of `openebs/migrate`.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Output {
    pub(crate) old_volume: Option<String>,
    pub(crate) new_volume: Option<String>,
    pub(crate) files: Option<u64>,
    pub(crate) checksum: Option<String>,
    pub(crate) node: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_inputs_are_enough() {
        let input: Input = serde_json::from_value(json!({ "namespace": "homeslice", "claim": "chime" })).unwrap();
        assert_eq!((input.to_class.as_str(), input.keep_old, input.pause_gitops), ("openebs-hostpath", true, true));
        assert_eq!((input.key().as_str(), input.timeout), ("homeslice/chime", Period::minutes(60)));
    }
}
