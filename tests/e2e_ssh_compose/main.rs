//! Compose stacks that come back on another machine: real Docker, Compose, restic and databases.

mod applications;
#[path = "../e2e_ssh/serve/browser.rs"]
#[allow(dead_code, reason = "its own suite uses the rest")]
mod browser;
mod copies;
mod evening;
mod foreign;
mod forms;
mod from_nothing;
mod going_back;
mod house;
mod lives;
mod machines;
mod moments;
mod newest;
mod older;
mod oracle;
mod power_cuts;
mod prove;
mod random;
mod real;
mod recovery;
mod rehearse;
mod repositories;
mod retention;
#[path = "../e2e_ssh_random/rng.rs"]
#[expect(dead_code, reason = "the random runbooks use the rest")]
mod rng;
mod sheet;
mod situations;
mod sops;
mod stored;
mod strangers;
