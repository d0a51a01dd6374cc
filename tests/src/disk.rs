//! A machine's disk, which loses what wasn't flushed when the power is cut.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::tools::{must, text};

/// An ext4 file system in a file. That file has only what the kernel has written out, like a real disk.
#[derive(Debug)]
pub(crate) struct Disk {
    image: PathBuf,
    folder: PathBuf,
}

impl Disk {
    /// Makes an empty disk beside a new folder, and mounts it there.
    pub(crate) fn create(folder: &Path) -> Self {
        let disk = Self { image: folder.with_extension("ext4"), folder: folder.to_owned() };
        must(&["mkdir", text(folder)]);
        must(&["mke2fs", "-q", "-t", "ext4", "-E", "lazy_journal_init=1", text(&disk.image), "2G"]);
        disk.mount();
        disk
    }

    fn mount(&self) {
        must(&["mount", "-o", "loop,noinit_itable,commit=600", text(&self.image), text(&self.folder)]);
    }

    /// Goes back to what was written out before `switch_off` is called. Unmounting alone would flush everything.
    pub(crate) fn lose_unflushed_data(&self, switch_off: impl FnOnce()) {
        let copy = self.image.with_extension("cut");
        must(&["cp", "--sparse=always", text(&self.image), text(&copy)]);
        switch_off();
        must(&["umount", "--lazy", text(&self.folder)]);
        must(&["mv", text(&copy), text(&self.image)]);
        self.mount();
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        drop(Command::new("umount").arg("--lazy").arg(&self.folder).output());
    }
}
