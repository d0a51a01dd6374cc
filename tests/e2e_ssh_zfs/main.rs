//! Datasets, clones and a standby site on real pools.

mod clones;
mod pools;
mod random;
mod services;
mod site;
mod sites;
mod snapshots;
mod stored;
mod transfers;
