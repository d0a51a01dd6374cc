//! The backend for Kubernetes clusters.
//!
//! [`KubeBackend`] implements [`runbook_traits::backend::Backend`] for the clusters of the inventory, from Kubernetes
//! 1.20 on.
//!
//! - Reads, including those of the state before a write, use a client that can't change anything: its [`gate`] only
//!   passes `GET` and `dryRun=All`. Writes use a second client.
//! - An object is only reported as missing if an authenticated API server said so about that very object.
//! - Every wait has a limit: 10 s for a connection, about 60 s for a request, and the call's deadline for everything.
//! - From the first write of a run until its end, a [`lease`] locks other controllers out of the cluster.
//! - Secrets in manifests and patches (`{"$secret": "name"}`) are filled in here, just before they are sent.
//!
//! The `kube` crate parses kubeconfigs, authenticates and opens WebSockets. Requests are built here on plain JSON,
//! because the gate, the size limits and the rule about missing objects need the raw response.
//!
//! Port forwarding, attaching to a process, terminals, and proxies from the environment (`HTTPS_PROXY`) aren't
//! supported.

mod access;
mod backend;
mod connect;
mod copy;
mod diagnose;
mod dry_run;
mod evict;
mod exec;
#[doc(hidden)]
pub mod fuzz;
pub mod gate;
mod lease;
mod lock;
mod managers;
mod objects;
mod proxy;
mod refusal;
mod resource;
mod secrets;
mod session;
mod tls;
mod truncate;
mod warnings;

pub use access::{ClusterAccess, Dial, KubeconfigSource, Origin, SourceReader, Stream, contexts, join_kubeconfigs};
pub use backend::KubeBackend;
