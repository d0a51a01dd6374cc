//! Finds the volumes whose data a backup doesn't have.

use crate::config::Volume;

#[derive(Default)]
pub(crate) struct Lacking {
    /// Mount points without `backup=1`.
    empty: Vec<Volume>,
    /// Disks with `backup=0`, and volumes that were added after the backup.
    missing: Vec<Volume>,
    /// Folders and devices of the host.
    of_host: Vec<Volume>,
}

impl Lacking {
    /// Compares the volumes in a backup's configuration with those that the guest has now.
    pub(crate) fn find(saved: &[Volume], present: &[Volume]) -> Self {
        let mut lacking = Self::default();
        for volume in saved.iter().filter(|volume| !volume.is_in_backup()) {
            let list = match volume.storage() {
                _ if !volume.is_mount_point() => &mut lacking.missing,
                Some(_) => &mut lacking.empty,
                None => &mut lacking.of_host,
            };
            list.push(volume.clone());
        }
        lacking.missing.extend(present.iter().filter(|volume| saved.iter().all(|old| old.key != volume.key)).cloned());
        lacking
    }

    /// Returns the keys of the volumes whose data the restored guest won't have.
    pub(crate) fn keys(&self) -> Vec<String> {
        self.empty.iter().chain(&self.missing).map(|volume| volume.key.clone()).collect()
    }

    /// Returns one sentence for each list, so that the end of a run has room for all of them.
    pub(crate) fn sentences(&self) -> Vec<String> {
        let lists = [
            (&self.empty, "EMPTY in the restored guest"),
            (&self.missing, "MISSING from the restored guest"),
            (&self.of_host, "mounted in its present state"),
        ];
        let sentences = lists.into_iter().filter(|(volumes, _)| !volumes.is_empty()).map(|(volumes, result)| {
            let labels: Vec<String> = volumes.iter().map(Volume::label).collect();
            format!("Not in the backup, and {result}: {}", labels.join(", "))
        });
        sentences.collect()
    }
}
