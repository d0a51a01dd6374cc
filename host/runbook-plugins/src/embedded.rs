//! The types of the files that are built into the program. `runbook-embedded` has the files, and the controller reads
//! them.

use crate::own::Own;

/// The standard plugins, with the recoveries that use them and the templates for new plugins.
pub struct Embedded {
    /// The standard plugins, sorted by name.
    pub plugins: &'static [StandardPlugin],
    /// The text of `plugins/former-names.toml`.
    pub former_names: &'static str,
    /// The recoveries of `runbooks/`, sorted by name.
    pub recoveries: &'static [RecoveryFiles],
    /// The recoveries of 0.4.0, whose copies have no stored base.
    pub recoveries_of_0_4: &'static [RecoveryFiles],
    /// The files of a new plugin in Rust.
    pub rust: ProjectFiles,
    /// The files of a new plugin in Python.
    pub python: ProjectFiles,
    /// The files of a new plugin in JavaScript.
    pub js: ProjectFiles,
}

/// An embedded plugin.
pub struct StandardPlugin {
    /// The name of its folder in `plugins/`.
    pub name: &'static str,
    /// Its component.
    pub own: Own,
}

/// The files of an embedded recovery.
pub struct RecoveryFiles {
    /// The name of its runbook, without `.toml`.
    pub name: &'static str,
    /// The paragraph "Tested against" of its page in the manual.
    pub tested_against: &'static str,
    /// The text of its runbook.
    pub text: &'static str,
    /// The other files that it needs, as paths and contents.
    pub extra_files: &'static [(&'static str, &'static str)],
}

/// The files of a new plugin project, as paths and contents.
pub struct ProjectFiles {
    /// The project's own files, in which `{{name}}` stands for the plugin's name.
    pub template: &'static [(&'static str, &'static [u8])],
    /// The SDK and interfaces, which are copied unchanged.
    pub vendor: &'static [(&'static str, &'static [u8])],
}
