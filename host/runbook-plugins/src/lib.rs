//! Runs plugins as WebAssembly components in wasmtime, with the capabilities in `wit/` and nothing else.
//!
//! [`Host`] holds the plugins of the program. [`Host::load`] reads a plugin without compiling it. [`Host::prepare`], or
//! its first use, compiles it or loads it from the cache. Each call runs in a new store, which is dropped afterwards.
//! Every capability call becomes a [`runbook_model::call::Request`] to the step's
//! [`Broker`](runbook_traits::plugin::Broker), so this crate knows nothing of grants, modes, journals, SSH or
//! Kubernetes.
//!
//! A plugin gets no files, sockets, environment or arguments. It gets the run's clock and random numbers, and is bound
//! by [`Limits`].
//!
//! The asynchronous part of the component model, WASI 0.3 and threads aren't supported.

mod bindings;
mod call;
mod convert;
pub mod embedded;
mod engine;
mod files;
mod host;
mod kube;
mod limits;
mod load;
mod meter;
mod output;
mod own;
mod pool;
mod preflight;
mod run;
mod slots;
mod ssh;
mod state;
mod wasi;

pub use engine::address_space_limit;
pub use host::{Host, LoadError, Loaded, Options, StartError};
pub use limits::{LONGEST, Limits};
pub use own::Own;
