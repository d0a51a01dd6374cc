//! The tests that need a cluster.

mod live;
mod support;
mod undone;
