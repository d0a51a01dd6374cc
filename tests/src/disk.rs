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

    /// Notes what has been written out by now, unless that is noted already. ext4's journal is committed first, as it is
    /// every five seconds: so new files have their names, and no content.
    pub(crate) fn note_cut(&self) -> PathBuf {
        let copy = self.image.with_extension("cut");
        if !copy.exists() {
            must(&["sh", "-ec", "echo >> \"$0\"; sync \"$0\"", text(&self.folder.join("commit"))]);
            must(&["cp", "--sparse=always", text(&self.image), text(&copy)]);
        }
        copy
    }

    /// Mounts a copy of what has been written out by now, and passes its folder to `look`.
    pub(crate) fn with_flushed_data<T>(&self, look: impl FnOnce(&Path) -> T) -> T {
        let copy = Self { image: self.image.with_extension("copy"), folder: self.folder.with_extension("flushed") };
        must(&["cp", "--sparse=always", "--remove-destination", text(&self.image), text(&copy.image)]);
        must(&["mkdir", "-p", text(&copy.folder)]);
        copy.mount();
        look(&copy.folder)
    }

    /// Goes back to what was written out before `switch_off` is called. Unmounting alone would flush everything.
    pub(crate) fn lose_unflushed_data(&self, switch_off: impl FnOnce()) {
        let copy = self.note_cut();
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
