//! Builds and tests a plugin project, which is a folder with a `plugin.toml`.
//!
//! A project with a `Cargo.toml` is built by cargo. Any other project has two scripts: `build.sh` writes a component
//! without a manifest, and `test.sh` runs the unit tests. Both find the manifest at [`MANIFEST_JSON`]. The component's
//! `describe` must return it, and it is embedded in the component afterwards.
//!
//! Either way, the component ends up at `build/NAME.wasm`, which is the path that runbooks name.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs};

use runbook_model::manifest::files::with_files;
use runbook_packs::ReadError;
use serde::Deserialize;

use super::sources;
use crate::error::ControllerError;

/// The compilation target of plugins in Rust.
const TARGET: &str = "wasm32-wasip2";

/// The largest `plugin.toml` in bytes, which is the limit for a manifest in a component.
const MAX_MANIFEST: u64 = runbook_packs::MAX_MANIFEST as u64;

/// The file in which a project's scripts find the manifest as JSON.
const MANIFEST_JSON: &str = "build/manifest.json";

/// The file with the digest of the sources that the component was built from.
const SOURCES_DIGEST: &str = "build/sources";

/// A plugin project.
pub struct PluginProject {
    /// The project's folder.
    pub dir: PathBuf,
    /// The plugin's name.
    pub name: String,
    /// The text of `plugin.toml`.
    manifest: String,
    tool: BuildTool,
}

/// The tool that builds and tests a project.
#[derive(Clone, Copy, PartialEq, Eq)]
enum BuildTool {
    Cargo,
    Scripts,
}

/// The one field of `plugin.toml` that is needed here. The build checks the rest.
#[derive(Deserialize)]
struct ManifestName {
    name: String,
}

impl PluginProject {
    /// Opens the project in a folder.
    pub fn open(dir: &Path) -> Result<Self, ControllerError> {
        let manifest = dir.join("plugin.toml");
        let size = fs::metadata(&manifest).map(|file| file.len());
        let text = size.and_then(|size| {
            if size > MAX_MANIFEST {
                Err(std::io::Error::other("it is too large"))
            } else {
                runbook_files::read_to_string(&manifest)
            }
        });
        let text = text.map_err(|error| {
            ControllerError::usage(format!("{}: {error}", manifest.display()))
                .hint("give the folder of a plugin's project, or make one with `runbook plugin new NAME`")
        })?;
        let ManifestName { name } = toml::from_str(&text)
            .map_err(|error| ControllerError::invalid(format!("{}: {error}", manifest.display())))?;
        // The name is used in a file name before the whole manifest is checked.
        if name.is_empty() || !name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-') {
            return Err(ControllerError::invalid(format!("{}: `name` is not a plugin's name", manifest.display()))
                .hint("use lower-case letters, digits and hyphens, a letter first"));
        }

        let tool = if dir.join("Cargo.toml").is_file() {
            BuildTool::Cargo
        } else if dir.join("build.sh").is_file() {
            BuildTool::Scripts
        } else {
            return Err(ControllerError::usage(format!("{} has neither Cargo.toml nor build.sh", dir.display()))
                .hint("`runbook plugin build` runs cargo, or the project's own build.sh"));
        };
        // The path is made absolute, because commands run in this folder.
        let dir =
            fs::canonicalize(dir).map_err(|error| ControllerError::usage(format!("{}: {error}", dir.display())))?;
        Ok(Self { dir, name, manifest: text, tool })
    }

    /// Returns the path of the built component.
    pub(crate) fn component(&self) -> PathBuf {
        self.dir.join("build").join(format!("{}.wasm", self.name))
    }

    /// Builds the component and returns its path. The compiler inherits stderr.
    pub fn build(&self) -> Result<PathBuf, ControllerError> {
        let component = self.component();
        // Only builds by scripts are skipped, since cargo detects changes itself. A project without `vendor/` is always
        // built, because it depends on files outside of its folder.
        let is_self_contained = self.tool == BuildTool::Scripts && self.dir.join("vendor").is_dir();
        if is_self_contained && component.is_file() && self.recorded_digest().is_some_and(|of| of == self.sources()) {
            return Ok(component);
        }
        match self.tool {
            BuildTool::Cargo => {
                let built = self.cargo_build()?;
                let folder = self.dir.join("build");
                let copied = fs::create_dir_all(&folder).and_then(|()| fs::copy(&built, &component));
                copied.map_err(|error| ControllerError::internal(format!("{}: {error}", component.display())))?;
            }
            BuildTool::Scripts => {
                // An old component must not be mistaken for the script's output.
                let _ = fs::remove_file(&component);
                self.script("build.sh")?;
                self.embed(&component)?;
            }
        }
        // If this fails, the project is merely built again next time.
        let _ = fs::write(self.dir.join(SOURCES_DIGEST), self.sources());
        Ok(component)
    }

    /// True if the component exists, but the sources have changed since it was built.
    pub(crate) fn has_changed(&self) -> bool {
        self.component().is_file() && self.recorded_digest().is_some_and(|of| of != self.sources())
    }

    fn recorded_digest(&self) -> Option<String> {
        runbook_files::read_to_string(self.dir.join(SOURCES_DIGEST)).ok()
    }

    fn sources(&self) -> String {
        sources::digest(&self.dir)
    }

    /// Runs the unit tests. Their output goes to stderr.
    pub fn unit_tests(&self) -> Result<(), ControllerError> {
        match self.tool {
            // The release profile lets the tests and `build` share the compiled macros, which are most of the work.
            BuildTool::Cargo => {
                self.run(Command::new(cargo()).args(["test", "--release", "--quiet"]), "the unit tests failed")
            }
            BuildTool::Scripts => self.script("test.sh"),
        }
    }

    fn cargo_build(&self) -> Result<PathBuf, ControllerError> {
        target_installed()?;
        let mut command = Command::new(cargo());
        command.args(["build", "--release", "--target", TARGET, "--message-format=json-render-diagnostics"]);
        let output = command.current_dir(&self.dir).stdin(Stdio::null()).stderr(Stdio::inherit()).output();
        let output = output.map_err(no_cargo)?;
        if !output.status.success() {
            return Err(ControllerError::failed(format!(
                "{} does not compile: see the messages of cargo",
                self.dir.display()
            )));
        }
        let text = String::from_utf8_lossy(&output.stdout);
        let manifest = self.dir.join("Cargo.toml");
        text.lines().filter_map(|line| artifact(line, &manifest)).next_back().ok_or_else(|| {
            ControllerError::failed(format!("cargo built no component in {}", self.dir.display()))
                .hint("Cargo.toml needs `[lib] crate-type = [\"cdylib\"]`")
        })
    }

    /// Runs a script of the project, which finds the manifest at [`MANIFEST_JSON`].
    fn script(&self, name: &str) -> Result<(), ControllerError> {
        let wrong =
            |error: String| ControllerError::invalid(format!("{}: {error}", self.dir.join("plugin.toml").display()));
        let read =
            |file: &str| runbook_files::read_to_string(self.dir.join(file)).map_err(|error| format!("{file}: {error}"));
        let (text, _) = with_files(&self.manifest, read).map_err(|error| wrong(error.to_string()))?;
        let manifest = runbook_packs::from_toml(&text).map_err(|error| wrong(error.to_string()))?;
        let json = serde_json::to_string(&manifest).map_err(ControllerError::internal)?;
        let written = fs::create_dir_all(self.dir.join("build"));
        let written = written.and_then(|()| fs::write(self.dir.join(MANIFEST_JSON), json));
        written.map_err(|error| ControllerError::usage(format!("{MANIFEST_JSON}: {error}")))?;
        self.run(Command::new("sh").arg(name), &format!("{name} failed"))
    }

    /// Embeds the manifest in the output of `build.sh`. A component that has one already, as from the Rust SDK, keeps
    /// it.
    fn embed(&self, component: &Path) -> Result<(), ControllerError> {
        let cannot = |error| ControllerError::failed(format!("build.sh left no {}: {error}", component.display()));
        let bytes = runbook_files::read_data(component).map_err(cannot)?;
        let json = runbook_files::read_to_string(self.dir.join(MANIFEST_JSON)).map_err(cannot)?;
        match runbook_packs::embed(&bytes, &json) {
            Ok(whole) => fs::write(component, whole).map_err(cannot),
            Err(ReadError::SeveralManifests) => Ok(()),
            Err(error) => Err(ControllerError::refused(format!("{}: {error}", component.display()))),
        }
    }

    /// Runs a command in the project's folder. Its stdout goes to stderr, because our stdout is for results.
    fn run(&self, command: &mut Command, otherwise: &str) -> Result<(), ControllerError> {
        let output = std::io::stderr();
        let status = command.current_dir(&self.dir).stdin(Stdio::null()).stdout(output).status().map_err(no_cargo)?;
        if status.success() { Ok(()) } else { Err(ControllerError::failed(format!("{otherwise}: see its messages"))) }
    }
}

/// Returns the cargo program: the one in `$CARGO`, or else the one on the path.
fn cargo() -> std::ffi::OsString {
    env::var_os("CARGO").unwrap_or_else(|| "cargo".into())
}

fn no_cargo(error: std::io::Error) -> ControllerError {
    ControllerError::usage(format!("it could not be started: {error}"))
        .hint("plugins in Rust need cargo: install Rust with rustup, and then `rustup target add wasm32-wasip2`")
}

/// Checks that Rust can compile for [`TARGET`]. Cargo's own error doesn't name the command that helps.
fn target_installed() -> Result<(), ControllerError> {
    let rustc = env::var_os("RUSTC").unwrap_or_else(|| "rustc".into());
    let printed =
        Command::new(rustc).args(["--print", "target-libdir", "--target", TARGET]).output().map_err(no_cargo)?;
    let libraries = String::from_utf8_lossy(&printed.stdout);
    if printed.status.success() && Path::new(libraries.trim()).is_dir() {
        return Ok(());
    }
    Err(ControllerError::usage(format!("Rust on this machine cannot compile for {TARGET} yet"))
        .hint(format!("run `rustup target add {TARGET}`")))
}

/// Returns the component's path if this line of cargo's JSON output reports it for the package at `manifest`.
fn artifact(line: &str, manifest: &Path) -> Option<PathBuf> {
    let message: serde_json::Value = serde_json::from_str(line).ok()?;
    let of = Path::new(message.get("manifest_path")?.as_str()?);
    (of == manifest).then_some(())?;
    let files = message.get("filenames")?.as_array()?;
    files.iter().filter_map(|file| file.as_str()).find(|file| file.ends_with(".wasm")).map(PathBuf::from)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ErrorKind;

    #[test]
    fn a_name_leads_nowhere_else() {
        let dir = std::env::temp_dir().join(format!("runbook-project-{}", std::process::id()));
        fs::create_dir_all(&dir).expect("makes a folder");
        fs::write(dir.join("build.sh"), "exit 1").expect("writes");
        for (name, code) in [("journal", None), ("../x", Some(ErrorKind::Invalid)), ("", Some(ErrorKind::Invalid))] {
            fs::write(dir.join("plugin.toml"), format!("name = {name:?}")).expect("writes");
            assert_eq!(PluginProject::open(&dir).err().map(|error| error.kind), code, "{name}");
        }
        fs::remove_dir_all(&dir).expect("removes it");
    }

    #[test]
    fn the_component_is_found_among_the_messages_of_cargo() {
        let line = r#"{"reason":"compiler-artifact","manifest_path":"/p/Cargo.toml","filenames":["/t/a.wasm"]}"#;
        assert_eq!(artifact(line, Path::new("/p/Cargo.toml")), Some(PathBuf::from("/t/a.wasm")));
        assert_eq!(artifact(line, Path::new("/q/Cargo.toml")), None);
        assert_eq!(artifact("   Compiling a", Path::new("/p/Cargo.toml")), None);
    }
}
