//! The controller's access to the files that are built into the program.

use std::sync::OnceLock;

use runbook_plugins::embedded::Embedded;

static PROVIDED: OnceLock<Embedded> = OnceLock::new();

/// Hands the embedded files to the controller. A program calls this before any other function of this crate.
pub fn provide(files: Embedded) {
    PROVIDED.get_or_init(|| files);
}

pub(crate) fn files() -> &'static Embedded {
    #[cfg(test)]
    PROVIDED.get_or_init(|| runbook_debug_files::load().expect("the build has packed them"));
    PROVIDED.get().expect("the program calls `embedded::provide` first")
}
