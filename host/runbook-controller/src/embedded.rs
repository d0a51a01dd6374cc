//! The controller's access to the files that are built into the program.

use std::sync::OnceLock;

use runbook_plugins::embedded::Embedded;

static PROVIDED: OnceLock<&'static Embedded> = OnceLock::new();

/// Hands the embedded files to the controller. A program calls this before any other function of this crate.
pub fn provide(files: &'static Embedded) {
    PROVIDED.get_or_init(|| files);
}

pub(crate) fn files() -> &'static Embedded {
    #[cfg(test)]
    provide(&runbook_embedded::EMBEDDED);
    PROVIDED.get().expect("the program calls `embedded::provide` first")
}
