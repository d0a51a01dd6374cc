//! A real dqlite cluster of three members behind a stand-in for `microk8s`, and random damage to it.

mod house;
mod random;

pub(crate) use house::{DATA, House, MOMENTS, NODES, RUN};
