//! The files that are built into the program. `build.rs` compiles and lists them.
//!
//! Only the command depends on this crate, so editing a plugin or a runbook doesn't recompile the controller.

use runbook_plugins::Own;
use runbook_plugins::embedded::{Embedded, ProjectFiles, RecoveryFiles, StandardPlugin};

macro_rules! generated {
    ($name:literal) => {
        include!(concat!(env!("OUT_DIR"), "/", $name, ".rs"))
    };
}

/// All embedded files, for `runbook_controller::embedded::provide`.
pub static EMBEDDED: Embedded = Embedded {
    plugins: generated!("standard"),
    former_names: include_str!("../../../plugins/former-names.toml"),
    recoveries: generated!("recoveries"),
    history: include_bytes!(concat!(env!("OUT_DIR"), "/history.deflated")),
    rust: ProjectFiles { template: generated!("template-rust"), vendor: generated!("vendor-rust") },
    python: ProjectFiles { template: generated!("template-python"), vendor: generated!("vendor-python") },
    js: ProjectFiles { template: generated!("template-js"), vendor: generated!("vendor-js") },
};
