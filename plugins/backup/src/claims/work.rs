//! The decisions of `survey-claims`, which the later steps of a restore carry out.

use std::collections::BTreeMap;

use runbook_backup_core::claim::COPIES;
use runbook_sdk::prelude::*;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Work {
    /// The PVCs to fill, by NAMESPACE/NAME.
    pub(super) claims: BTreeMap<String, ClaimWork>,
    /// The Secrets to restore, by NAMESPACE/NAME.
    pub(super) secrets: BTreeMap<String, SecretWork>,
    #[serde(default)]
    pub(super) mover: Option<Mover>,
}

/// The host that fills the volumes which only a pod reaches.
#[derive(Serialize, Deserialize)]
pub(super) struct Mover {
    pub(super) host: String,
    /// The image of that pod.
    pub(super) image: String,
    /// The time of the survey, which keeps this restore's folders apart from those of others.
    pub(super) stamp: i64,
}

impl Mover {
    /// Returns the folder in which the data of a PVC wait.
    pub(super) fn folder(&self, key: &str) -> String {
        format!("{COPIES}/_staged/{}.{}", self.stamp, key.replace('/', "."))
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct ClaimWork {
    /// The name of the backup.
    pub(super) backup: String,
    pub(super) snapshot: String,
    /// The snapshot's time and age, for people.
    pub(super) made: String,
    /// Its time in seconds since 1970.
    #[serde(default)]
    pub(super) time: i64,
    pub(super) origin: Option<String>,
    /// The time of the PVC's last restore before this one.
    pub(super) last_restore: Option<i64>,
    /// The objects to create if they're missing: namespace, volume and PVC.
    pub(super) objects: Vec<Value>,
    /// The nodes that its volume may be made on.
    pub(super) nodes: Vec<String>,
    /// The node that had it. PVCs that shared a node do so again, since one pod may need them all.
    pub(super) former_node: String,
    /// The host and path of its folder, if that is known before the PVC is bound.
    pub(super) folder: Option<(String, String)>,
    /// The UIDs of its users that the survey has seen, and that the restore stops.
    pub(super) pods: Vec<String>,
    /// True if the folder has data, which are moved aside.
    pub(super) replaces: bool,
}

#[derive(Serialize, Deserialize)]
pub(super) struct SecretWork {
    pub(super) snapshot: String,
    /// The saved PVC in whose snapshot it is.
    pub(super) claim: String,
    /// The name of the Secret that keeps the present values, if those are replaced.
    pub(super) copy: Option<String>,
}

impl Work {
    /// Describes either what is replaced, or what is only added.
    pub(super) fn lines(&self, replaced: bool) -> Vec<String> {
        let claims = self.claims.iter().filter(|(_, claim)| claim.replaces == replaced).map(|(key, claim)| {
            let source = claim.backup.replacen('.', "/", 1);
            let source = if source == *key { String::new() } else { format!("{source} of ") };
            format!("PVC {key}, from {source}{}", claim.made)
        });
        let secrets = self.secrets.iter().filter(|(_, secret)| secret.copy.is_some() == replaced);
        claims.chain(secrets.map(|(key, _)| format!("Secret {key}"))).collect()
    }
}
