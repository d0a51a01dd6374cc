//! Plugins and packs that aren't part of the program: their lock file, their signers and the local pack store.

mod lock_file;
mod signers;
mod store;

pub(crate) use lock_file::{PluginLock, path_for_lock, source_for_lock};
pub use signers::SignersFile;
pub(crate) use store::{pack_store, read_pack};
