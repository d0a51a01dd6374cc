//! Compose stacks that come back on another machine: real Docker, Compose, restic and databases.

mod databases;
mod house;
mod recovery;
mod stacks;
