//! The actions that judge and recover dqlite, the datastore of MicroK8s.
//!
//! `facts` has what a node reports, `founding` and `history` piece its log together, `survey` compares the nodes, and `loss` says what the
//! chosen data lack. The other modules are actions.

pub(crate) mod diagnose;
mod facts;
mod founding;
mod history;
mod integrity;
mod loss;
pub(crate) mod prove;
pub(crate) mod rebuild;
pub(crate) mod service;
mod survey;
#[cfg(test)]
mod tests;
