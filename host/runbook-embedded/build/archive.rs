//! Packs the standard plugins, the recoveries, and the templates and SDKs of new plugins into one archive.

#[path = "../src/index.rs"]
mod index;
mod outline;
mod plugins;
mod projects;
mod recoveries;

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::{env, fs, io};

use self::index::{FileEntry, Index, MAGIC, Span};

/// The name of the archive's file.
pub(crate) const NAME: &str = "runbook.files";

/// Folders of an SDK that projects don't get.
const LEFT_OUT: [&str; 4] = ["__pycache__", "build", "released", "tests"];

/// The build that runs the script.
pub(crate) struct Build {
    pub(crate) is_debug: bool,
    /// The script's own folder for output.
    pub(crate) out: PathBuf,
    /// The folder that gets the program, such as `target/debug`.
    pub(crate) profile_folder: PathBuf,
    /// The top folder of the repository.
    root: PathBuf,
}

impl Build {
    fn from_env() -> Result<Self, String> {
        let path = |name| env::var_os(name).map(PathBuf::from).ok_or_else(|| format!("cargo did not set {name}"));
        let out = path("OUT_DIR")?;
        let profile_folder = out.ancestors().skip_while(|folder| !folder.ends_with("build")).nth(1);
        let profile_folder = profile_folder.ok_or_else(|| format!("{} is not in a target folder", out.display()))?;
        Ok(Self {
            is_debug: env::var("PROFILE").is_ok_and(|profile| profile == "debug"),
            profile_folder: profile_folder.to_owned(),
            root: path("CARGO_MANIFEST_DIR")?.join("../.."),
            out,
        })
    }
}

/// Runs a build script, and reports its error to cargo.
pub(crate) fn run_script(script: impl FnOnce(&Build) -> Result<(), String>) -> ExitCode {
    // Without any such line, cargo would watch all of the package.
    watch(Path::new("Cargo.toml"));
    match Build::from_env().and_then(|build| script(&build)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            println!("cargo::error={message}");
            ExitCode::FAILURE
        }
    }
}

/// Writes the archive, unless the file has it already. A running program keeps the old one.
pub(crate) fn write(build: &Build, path: &Path) -> Result<(), String> {
    let root = &build.root;
    let mut contents = Contents::default();
    let index = Index {
        former_names: contents.add(&read(&root.join("plugins/former-names.toml"))?),
        recoveries: recoveries::pack(&root.join("runbooks"), &root.join("docs"), &mut contents)?,
        recoveries_of_0_4: recoveries::pack(
            &root.join("host/runbook-controller/history/0.4.0"),
            &root.join("docs"),
            &mut contents,
        )?,
        rust: projects::pack_rust(root, &mut contents)?,
        python: projects::pack_other(root, "python", &mut contents)?,
        js: projects::pack_other(root, "js", &mut contents)?,
        plugins: plugins::pack(build, &mut contents)?,
    };
    let index = serde_json::to_vec(&index).map_err(|error| error.to_string())?;
    let sizes = [contents.0.len(), index.len()].map(|size| (size as u64).to_le_bytes());
    let archive = [&contents.0, &index, sizes.as_flattened(), MAGIC].concat();
    if fs::read(path).is_ok_and(|old| old == archive) {
        return Ok(());
    }
    let temporary = build.out.join("archive.new");
    let written = fs::write(&temporary, archive).and_then(|()| fs::rename(&temporary, path));
    written.map_err(|error| format!("{} cannot be written: {error}", path.display()))
}

/// The contents of the files that have been packed.
#[derive(Default)]
struct Contents(Vec<u8>);

impl Contents {
    fn add(&mut self, bytes: &[u8]) -> Span {
        let start = self.0.len();
        self.0.extend_from_slice(bytes);
        start..self.0.len()
    }

    fn add_files(&mut self, files: &[SourceFile]) -> Result<Vec<FileEntry>, String> {
        files
            .iter()
            .map(|file| Ok(FileEntry { path: file.name.clone(), content: self.add(&read(&file.path)?) }))
            .collect()
    }
}

/// A file of the repository.
#[derive(Clone)]
struct SourceFile {
    /// Its path in the archive's list.
    name: String,
    path: PathBuf,
}

/// Tells cargo to run the script again when a file, or anything in a folder, has changed.
fn watch(path: &Path) {
    println!("cargo::rerun-if-changed={}", path.display());
}

/// Reads a file, and watches it.
fn read(path: &Path) -> Result<Vec<u8>, String> {
    watch(path);
    fs::read(path).map_err(|error| format!("{} cannot be read: {error}", path.display()))
}

fn read_text(path: &Path) -> Result<String, String> {
    String::from_utf8(read(path)?).map_err(|error| format!("{}: {error}", path.display()))
}

/// Lists all files below a folder, sorted, each named by its path relative to `top`.
fn files_below(top: &Path, folder: &Path) -> Result<Vec<SourceFile>, String> {
    let mut found = Vec::new();
    let mut paths = entries(folder)?;
    paths.retain(|path| !LEFT_OUT.iter().any(|name| path.file_name() == Some(OsStr::new(name))));
    paths.sort();
    for path in paths {
        if path.is_dir() {
            found.extend(files_below(top, &path)?);
        } else {
            found.push(SourceFile { name: path.trim_prefix(top).to_string_lossy().into_owned(), path });
        }
    }
    Ok(found)
}

fn entries(dir: &Path) -> Result<Vec<PathBuf>, String> {
    let paths = fs::read_dir(dir).and_then(|dir| dir.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>());
    paths.map_err(|error| format!("{} cannot be read: {error}", dir.display()))
}
