//! Plugins and packs from others: their lock file, their signers, the local pack store and indexes.

mod indexes;
mod lock_file;
mod signers;
mod store;

pub(crate) use indexes::read_ca;
pub use indexes::{KnownIndex, withdrawal};
pub(crate) use lock_file::{PluginLock, path_for_lock, source_for_lock};
pub use signers::SignersFile;
pub(crate) use store::{expand_home, origin_for_lock, pack_store, read_pack};
