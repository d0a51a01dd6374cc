//! `runbook serve`: the status of a folder's runbooks in a browser, and the means to run them from there.
//!
//! [`Server`] only reads files and renders pages. Each check, plan and run is a *task*, which a process of its own
//! carries out ([`work`]). So a run doesn't depend on the browser or the server, and the next server finds it again.
//!
//! A request passes `server` (connections and their limits), `guard` (who may ask), and `routes`.

mod guard;
mod pages;
mod routes;
mod server;
mod site;
mod steps;
mod task;
mod worker;

pub use server::{Server, ServerOptions};
pub use task::wait_for_runs;
pub use worker::work;
