//! What stands under `with`, and what later steps can refer to.

use runbook_sdk::prelude::*;

/// Inputs of `volume/seed`.
#[derive(Debug, Clone, Input)]
pub(crate) struct Input {
    /// Namespace of the PVC.
    #[input(min_length = 1)]
    pub(crate) namespace: String,
    /// Name of the PersistentVolumeClaim. If it's still waiting for its first consumer, this binds it.
    #[input(min_length = 1)]
    pub(crate) claim: String,
    /// Name of this seed, since several can fill the same volume. It's part of the marker file, of the note on the PVC, and of the pod's
    /// name.
    #[input(pattern = "^[a-z0-9]([a-z0-9-]{0,38}[a-z0-9])?$", default = "files")]
    pub(crate) name: String,
    /// A file on this computer, or a folder. Of a folder, everything is copied, or what's in `files`.
    #[input(min_length = 1)]
    pub(crate) source: ControllerPath,
    /// Where to put it in the volume. For a file: its path or, with `/` at the end, the folder to put it into. For a folder: the folder that
    /// gets its content. By default, the top of the volume.
    #[input(default = "")]
    pub(crate) path: String,
    /// Only these files from the folder `source`. By default, all of them.
    #[input(min_items = 1, max_items = 500)]
    pub(crate) files: Option<Vec<File>>,
    /// Numeric user ID for the files, usually the one that the workload runs as. By default, root for new files, and existing files keep
    /// theirs.
    #[input(maximum = 4294967294)]
    pub(crate) owner: Option<u32>,
    /// Numeric group ID for the files, such as the workload's fsGroup. By default, root for new files, and existing files keep theirs.
    #[input(maximum = 4294967294)]
    pub(crate) group: Option<u32>,
    /// Permissions of the files.
    #[input(default = "0644")]
    pub(crate) mode: Mode,
    /// Node that has the data. Only needed if neither the volume, nor a pod that uses it, nor its PVC tells.
    #[input(min_length = 1)]
    pub(crate) node: Option<String>,
    /// Image of the seeding pod. It needs a shell, sha256sum, stat and head, as in busybox. It's only pulled if the node doesn't have it.
    #[input(min_length = 1, default = "docker.io/library/busybox:1.35", image = "name")]
    pub(crate) image: String,
    /// Removes files that an earlier seed of this name put there and that are no longer wanted. Other files are never touched.
    #[input(default = false)]
    pub(crate) remove_extra: bool,
    /// How long the seeding pod may take to start (at most 5 minutes). The pod ends by itself after twice this time.
    #[input(default = "10m")]
    pub(crate) timeout: Period,
}

/// One file, below `source`.
#[derive(Debug, Clone, Input)]
pub(crate) struct File {
    /// Path of the file in the folder `source`.
    #[input(min_length = 1)]
    pub(crate) source: String,
    /// Path of the file in the folder `path`. By default, the same as in `source`.
    #[input(min_length = 1)]
    pub(crate) path: Option<String>,
    /// Permissions, such as "0600". By default, those of the input `mode`.
    pub(crate) mode: Option<Mode>,
}

impl Input {
    /// `NAMESPACE/NAME` of the PVC.
    pub(crate) fn key(&self) -> String {
        format!("{}/{}", self.namespace, self.claim)
    }

    /// The marker in the volume, relative to its top.
    pub(crate) fn marker(&self) -> String {
        format!(".runbook-seed-{}.sha256", self.name)
    }

    /// The annotation of the PVC that says what was seeded.
    pub(crate) fn record(&self) -> String {
        format!("runbook/seed-{}", self.name)
    }
}

/// Outputs of `volume/seed`.
#[derive(Debug, Output)]
pub(crate) struct Output {
    /// Number of files that should be there.
    pub(crate) files: usize,
    /// Their total size in bytes.
    pub(crate) bytes: u64,
    /// Whether anything had to be changed.
    pub(crate) changed: bool,
}
