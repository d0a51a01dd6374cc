//! Folders that are expensive to make, and that all tests share.

use std::fs::File;
use std::path::{Path, PathBuf};

use sha2::{Digest as _, Sha256};

use crate::env::shared_cache;

/// Returns a folder that `fill` has filled, in this test or an earlier one. Other `inputs` give another folder.
pub(crate) fn cached_folder(name: &str, inputs: &str, fill: impl FnOnce(&Path)) -> PathBuf {
    let top = shared_cache().join("labs");
    std::fs::create_dir_all(&top).expect("the target directory can be written to");
    let folder = top.join(format!("{name}-{}", hex::encode(&Sha256::digest(inputs)[..8])));
    let lock = File::create(folder.with_extension("lock")).expect("the target directory can be written to");
    lock.lock().expect("a file of our own can be locked");
    if !folder.exists() {
        let unfinished = tempfile::tempdir_in(&top).expect("the target directory can be written to");
        fill(unfinished.path());
        std::fs::rename(unfinished.keep(), &folder).expect("a folder of our own can be renamed");
    }
    folder
}
