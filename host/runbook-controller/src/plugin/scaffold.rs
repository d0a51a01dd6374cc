//! Creates a plugin project from a template.
//!
//! The SDKs aren't published, so each project gets a copy in `vendor/runbook`. The copy has the layout of this
//! repository, so that its relative paths work. The sources are embedded in the program.

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use runbook_plugins::embedded::ProjectFiles;

use crate::error::ControllerError;
use crate::{embedded, standard};

/// The languages for which there is a template.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PluginLanguage {
    /// Rust, built by cargo.
    Rust,
    /// Python, built by componentize-py.
    Python,
    /// JavaScript, built by componentize-qjs.
    Js,
}

/// The files that were written for a project.
pub struct Scaffolded {
    /// The folder that was written: the project's, or its vendor folder after an update.
    pub folder: PathBuf,
    /// The command that the user must run in the project's folder to install its build tools, if there is one.
    pub fetch: Option<&'static str>,
}

/// The files of a new project in one language.
struct Template {
    files: fn() -> &'static ProjectFiles,
    /// The file by which a project in this language is recognised.
    marker: &'static str,
    /// See [`Scaffolded::fetch`]. Rust has none, since cargo fetches what it needs.
    fetch: Option<&'static str>,
}

static RUST: Template = Template { files: || &embedded::files().rust, marker: "Cargo.toml", fetch: None };

static PYTHON: Template = Template {
    files: || &embedded::files().python,
    marker: "plugin.py",
    fetch: Some("python3 -m venv .venv && .venv/bin/pip install -r requirements.txt"),
};

static JS: Template = Template { files: || &embedded::files().js, marker: "plugin.js", fetch: Some("npm ci") };

/// Stands for the plugin's name in the files of a template.
const NAME: &str = "{{name}}";

/// The description of a project's pack, with `{{owner}}` for its owner.
const PACK: &str = include_str!("../../templates/pack/pack.toml");

/// A project's CI workflow, with `{{tools}}` for the command that installs its build tools.
const WORKFLOW: &str = include_str!("../../templates/pack/workflow.yml");

/// The owner of a pack if the login name can't be one.
const FALLBACK_OWNER: &str = "me";

/// The folder of a project's copy of the SDK.
const VENDOR: &str = "vendor/runbook";

/// The longest name that a manifest may have.
const LONGEST_NAME: usize = 64;

/// Creates a project in a new folder, which has the plugin's name by default.
pub fn create_project(
    name: &str,
    language: PluginLanguage,
    dir: Option<PathBuf>,
) -> Result<Scaffolded, ControllerError> {
    let template = match language {
        PluginLanguage::Rust => &RUST,
        PluginLanguage::Python => &PYTHON,
        PluginLanguage::Js => &JS,
    };
    check_name(name)?;
    let dir = dir.unwrap_or_else(|| PathBuf::from(name));
    make_folder(&dir)?;
    for (path, content) in (template.files)().template {
        let content = String::from_utf8_lossy(content).replace(NAME, name);
        write(&dir.join(path), content.as_bytes())?;
    }
    write_pack_files(&dir, name, template)?;
    write_vendor(&dir, template)?;
    Ok(Scaffolded { folder: dir, fetch: template.fetch })
}

/// Replaces a project's copy of the SDK with that of this version.
pub fn update_sdk(dir: &Path) -> Result<Scaffolded, ControllerError> {
    let vendor = dir.join(VENDOR);
    let template = [&RUST, &PYTHON, &JS].into_iter().find(|template| dir.join(template.marker).is_file());
    let (Some(template), true) = (template, dir.join("plugin.toml").is_file() && vendor.is_dir()) else {
        return Err(ControllerError::usage(format!("{} is no project that `runbook plugin new` made", dir.display()))
            .hint(format!("it has plugin.toml and {VENDOR}/; give its folder as `--dir DIR`")));
    };
    fs::remove_dir_all(&vendor).map_err(|error| cannot_write(&vendor, &error))?;
    write_vendor(dir, template)?;
    Ok(Scaffolded { folder: vendor, fetch: template.fetch })
}

/// Writes `pack.toml`, and the workflow that publishes the pack.
fn write_pack_files(dir: &Path, name: &str, template: &Template) -> Result<(), ControllerError> {
    let login = ["USER", "LOGNAME"].into_iter().find_map(|variable| std::env::var(variable).ok());
    let owner = login.as_deref().filter(|login| is_name(login)).unwrap_or(FALLBACK_OWNER);
    write(&dir.join("pack.toml"), PACK.replace("{{owner}}", owner).replace(NAME, name).as_bytes())?;
    let tools = template.fetch.unwrap_or("rustup target add wasm32-wasip2");
    write(&dir.join(".github/workflows/pack.yml"), WORKFLOW.replace("{{tools}}", tools).as_bytes())
}

fn write_vendor(dir: &Path, template: &Template) -> Result<(), ControllerError> {
    let vendor = dir.join(VENDOR);
    for (path, content) in (template.files)().vendor {
        write(&vendor.join(path), content)?;
    }
    let note = format!(
        "# What this plugin brings of runbook {}\n\nWritten by `runbook plugin new`, not to be edited. After an \
         update of runbook: `runbook plugin new --update`.\n",
        env!("CARGO_PKG_VERSION")
    );
    write(&vendor.join("README.md"), note.as_bytes())
}

/// True if a text can be the name of a plugin, or of a pack's owner.
fn is_name(name: &str) -> bool {
    name.starts_with(|c: char| c.is_ascii_lowercase())
        && !name.ends_with('-')
        && name.len() <= LONGEST_NAME
        && name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-')
}

/// Checks that a name is valid in a runbook, and isn't that of a standard plugin.
fn check_name(name: &str) -> Result<(), ControllerError> {
    if !is_name(name) {
        return Err(ControllerError::usage(format!("`{}` is not a plugin's name", name.escape_debug())).hint(format!(
            "use lower-case letters, digits and hyphens, at most {LONGEST_NAME}, a letter first and no hyphen last"
        )));
    }
    if standard::find(name).is_some() {
        let taken = standard::all().iter().map(|plugin| plugin.name).collect::<Vec<_>>().join(", ");
        return Err(ControllerError::usage(format!("a plugin of the program is called `{name}`, too"))
            .hint(format!("these names are taken: {taken}")));
    }
    Ok(())
}

/// Creates the project's folder. Fails if it exists, so that nothing is overwritten.
fn make_folder(dir: &Path) -> Result<(), ControllerError> {
    if let Some(parent) = dir.parent() {
        fs::create_dir_all(parent).map_err(|error| cannot_write(parent, &error))?;
    }
    fs::create_dir(dir).map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => ControllerError::usage(format!("{} is there already", dir.display()))
            .hint("nothing is overwritten: give another folder with `--dir DIR`"),
        _ => cannot_write(dir, &error),
    })
}

/// Writes a new file, and creates its folders.
fn write(path: &Path, content: &[u8]) -> Result<(), ControllerError> {
    let write = || -> io::Result<()> {
        if let Some(folder) = path.parent() {
            fs::create_dir_all(folder)?;
        }
        OpenOptions::new().write(true).create_new(true).open(path)?.write_all(content)
    };
    write().map_err(|error| cannot_write(path, &error))
}

fn cannot_write(path: &Path, error: &io::Error) -> ControllerError {
    ControllerError::usage(format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ErrorKind;

    #[test]
    fn names_are_checked() {
        for name in ["journal", "a", "zfs-send2"] {
            check_name(name).unwrap_or_else(|error| panic!("{name}: {}", error.message));
        }
        for name in ["", "Journal", "2fast", "a_b", "a-", "../x", "a b", "core", "\u{1b}[2J", &"a".repeat(65)] {
            assert_eq!(check_name(name).expect_err(name).kind, ErrorKind::Usage, "{name}");
        }
    }

    #[test]
    fn a_project_brings_all_that_its_sdk_reads() {
        let has = |path: &str| (RUST.files)().vendor.iter().any(|(known, _)| *known == path);
        for path in [
            "plugins/Cargo.toml",
            "plugins/sdk/src/lib.rs",
            "plugins/sdk-macros/src/lib.rs",
            "plugins/manifest/src/lib.rs",
            "plugins/filters/src/lib.rs",
            "wit/world.wit",
        ] {
            assert!(has(path), "{path}");
        }
        for template in [&RUST, &PYTHON, &JS] {
            let cases = ["cases/settings.toml", "cases/settings.world.toml"];
            for file in ["plugin.toml", "README.md", "examples/settings.toml", template.marker].into_iter().chain(cases)
            {
                assert!(
                    (template.files)().template.iter().any(|(path, _)| *path == file),
                    "{file} beside {}",
                    template.marker
                );
            }
            assert!((template.files)().vendor.iter().any(|(path, _)| *path == "wit/world.wit"), "{}", template.marker);
            // Build output in the SDK's folder must not be embedded.
            let left = (template.files)()
                .vendor
                .iter()
                .find(|(path, _)| path.contains("__pycache__") || path.contains("/build/"));
            assert_eq!(left.map(|(path, _)| path), None);
        }
    }
}
