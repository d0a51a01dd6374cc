//! Generates the lists of files that the crate embeds: standard plugins, recoveries, project templates and SDKs.
//!
//! The standard plugins are a workspace of their own, which is compiled here. Every member of `plugins/` with a
//! `plugin.toml` is a standard plugin, and has the name of its folder.
#![allow(clippy::print_stdout, reason = "build scripts talk to cargo on stdout")]

#[path = "build/outline.rs"]
mod outline;
#[path = "build/recoveries.rs"]
mod recoveries;

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::{env, fs, io};

use sha2::{Digest as _, Sha256};

const TARGET: &str = "wasm32-wasip2";

/// Prefixes of the environment variables that configure the host's build. Plugins have their own profile and target.
const HOST_VARIABLES: [&str; 12] = [
    "CARGO_BUILD_",
    "CARGO_CFG_",
    "CARGO_ENCODED_RUSTFLAGS",
    "CARGO_FEATURE_",
    "CARGO_INCREMENTAL",
    "CARGO_MANIFEST_",
    "CARGO_PKG_",
    "CARGO_PROFILE_",
    "CARGO_TARGET_",
    "RUSTC_WORKSPACE_WRAPPER",
    "RUSTC_WRAPPER",
    "RUSTFLAGS",
];

/// Profile settings that make plugins compile fast in a debug build. Release builds make them small instead.
const DEBUG_PROFILE: [&str; 2] = ["lto = false", "opt-level = 1"];

fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            println!("cargo::error={message}");
            ExitCode::FAILURE
        }
    }
}

fn run() -> Result<(), String> {
    let root = path("CARGO_MANIFEST_DIR")?.join("../..");
    let plugins = root.join("plugins");
    let out = path("OUT_DIR")?;
    watch(&root, &plugins)?;
    embed_projects(&root, &out)?;
    let runbooks = root.join("runbooks");
    let files = files_below(&runbooks, &runbooks)?;
    println!("cargo::rerun-if-changed={}", runbooks.display());
    let list =
        recoveries::list(&files, &root.join("docs")).map_err(|error| format!("{}: {error}", runbooks.display()))?;
    write_output(&out, "recoveries.rs", list.as_bytes())?;
    let history = root.join("host/runbook-controller/history");
    println!("cargo::rerun-if-changed={}", history.display());
    let deflated = recoveries::compress(&files_below(&history, &history)?);
    write_output(&out, "history.deflated", &deflated.map_err(|error| format!("{}: {error}", history.display()))?)?;
    target_installed()?;

    let built = build(&plugins, &target_dir(&out)?)?;
    let mut list = "&[\n".to_owned();
    for (name, component) in &built {
        let bytes = fs::read(component).map_err(|error| format!("{} cannot be read: {error}", component.display()))?;
        let sha256 = hex::encode(Sha256::digest(&bytes));
        let outline = outline::outline(&bytes).ok_or_else(|| format!("{} is no WebAssembly", component.display()))?;
        let outline = write_output(&out, &format!("{name}.outline"), &outline)?;
        let deflated = miniz_oxide::deflate::compress_to_vec(&bytes, if is_debug() { 1 } else { 9 });
        let deflated = write_output(&out, &format!("{name}.deflated"), &deflated)?;
        let size = bytes.len();
        // Writing to a string cannot fail.
        let _ = writeln!(
            list,
            "    StandardPlugin {{ name: {name:?}, own: Own {{ outline: include_bytes!({outline:?}), deflated: \
             include_bytes!({deflated:?}), size: {size}, sha256: {sha256:?} }} }},"
        );
    }
    list.push_str("]\n");
    let list_file = out.join("standard.rs");
    fs::write(&list_file, list).map_err(|error| format!("{} cannot be written: {error}", list_file.display()))
}

fn is_debug() -> bool {
    env::var("PROFILE").is_ok_and(|profile| profile == "debug")
}

/// Writes a file for the crate to include, and returns its path.
fn write_output(out: &Path, name: &str, bytes: &[u8]) -> Result<PathBuf, String> {
    let path = out.join(name);
    fs::write(&path, bytes).map_err(|error| format!("{} cannot be written: {error}", path.display()))?;
    Ok(path)
}

/// Writes the lists of the template and the SDK for each language.
fn embed_projects(root: &Path, out: &Path) -> Result<(), String> {
    let templates = root.join("host/runbook-controller/templates");
    println!("cargo::rerun-if-changed={}", templates.display());
    let rust = templates.join("rust");
    let mut files = files_below(&rust, &rust)?;
    // The template's manifest is `Cargo.toml.in`, because cargo treats every Cargo.toml in a repository as a package.
    for (name, _) in &mut files {
        name.truncate(name.trim_suffix(".in").len());
    }
    // A project starts with the versions that the standard plugins are tested with. Cargo drops the unused entries.
    files.push(("Cargo.lock".to_owned(), root.join("plugins/Cargo.lock")));
    embed(out, "template-rust", &files)?;

    let mut vendor = Vec::new();
    let crates = ["sdk", "sdk-macros", "manifest", "filters", "yaml", "backup-core"];
    for folder in crates.map(|name| root.join("plugins").join(name)).into_iter().chain([root.join("wit")]) {
        vendor.extend(files_below(root, &folder)?);
    }
    // The copy of the plugins' workspace has only the SDK's crates as members.
    let workspace = out.join("workspace.toml");
    let text = fs::read_to_string(root.join("plugins/Cargo.toml")).map_err(|e| format!("plugins/Cargo.toml: {e}"))?;
    let members =
        text.lines().find(|line| line.starts_with("members = ")).ok_or("plugins/Cargo.toml has no members")?;
    let text = text.replace(members, &format!("members = {crates:?}"));
    fs::write(&workspace, text).map_err(|error| format!("{} cannot be written: {error}", workspace.display()))?;
    vendor.push(("plugins/Cargo.toml".to_owned(), workspace));
    embed(out, "vendor-rust", &vendor)?;

    for language in ["python", "js"] {
        let folder = templates.join(language);
        let mut files = files_below(&folder, &folder)?;
        // All templates implement the same action, so they share its example and test case.
        for same in ["examples/settings.toml", "cases/settings.toml", "cases/settings.world.toml"] {
            files.push((same.to_owned(), rust.join(same)));
        }
        embed(out, &format!("template-{language}"), &files)?;
        let mut vendor = files_below(root, &root.join("plugins").join(language).join("sdk"))?;
        // Each file is watched instead of the folder, in which tests and builds keep leaving output.
        vendor.iter().for_each(|(_, path)| println!("cargo::rerun-if-changed={}", path.display()));
        vendor.extend(files_below(root, &root.join("wit"))?);
        embed(out, &format!("vendor-{language}"), &vendor)?;
    }
    Ok(())
}

/// Writes a Rust expression that lists files with their contents.
fn embed(out: &Path, name: &str, files: &[(String, PathBuf)]) -> Result<(), String> {
    let mut list = "&[\n".to_owned();
    for (name, path) in files {
        // Writing to a string cannot fail.
        let _ = writeln!(list, "    ({name:?}, include_bytes!({path:?})),");
    }
    list.push_str("]\n");
    let file = out.join(format!("{name}.rs"));
    fs::write(&file, list).map_err(|error| format!("{} cannot be written: {error}", file.display()))
}

/// Folders of an SDK that projects don't get.
const LEFT_OUT: [&str; 4] = ["__pycache__", "build", "released", "tests"];

/// Lists all files below a folder, sorted, each with its path relative to `top`.
fn files_below(top: &Path, folder: &Path) -> Result<Vec<(String, PathBuf)>, String> {
    let mut found = Vec::new();
    let mut paths = entries(folder)?;
    paths.retain(|path| !LEFT_OUT.iter().any(|name| path.file_name() == Some(OsStr::new(name))));
    paths.sort();
    for path in paths {
        if path.is_dir() {
            found.extend(files_below(top, &path)?);
        } else {
            let name = path.trim_prefix(top);
            found.push((name.to_string_lossy().into_owned(), fs::canonicalize(&path).unwrap_or(path.clone())));
        }
    }
    Ok(found)
}

fn path(variable: &str) -> Result<PathBuf, String> {
    env::var_os(variable).map(PathBuf::from).ok_or_else(|| format!("cargo did not set {variable}"))
}

/// Tells cargo to watch the sources in `plugins/`, and the interfaces that they are built against.
fn watch(root: &Path, plugins: &Path) -> Result<(), String> {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-changed={}", root.join("wit").display());
    for entry in entries(plugins)? {
        // Plugins in other languages aren't embedded, and their builds leave output in their folders.
        if !["target", "python", "js"].iter().any(|name| entry.file_name() == Some(OsStr::new(name))) {
            println!("cargo::rerun-if-changed={}", entry.display());
        }
    }
    Ok(())
}

fn entries(dir: &Path) -> Result<Vec<PathBuf>, String> {
    let paths = fs::read_dir(dir).and_then(|dir| dir.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>());
    paths.map_err(|error| format!("{} cannot be read: {error}", dir.display()))
}

fn target_installed() -> Result<(), String> {
    let rustc = env::var_os("RUSTC").unwrap_or_else(|| "rustc".into());
    let printed = Command::new(rustc).args(["--print", "target-libdir", "--target", TARGET]).output();
    let printed = printed.map_err(|error| format!("rustc does not run: {error}"))?;
    let libraries = String::from_utf8_lossy(&printed.stdout);
    if printed.status.success() && Path::new(libraries.trim()).is_dir() {
        return Ok(());
    }
    Err(format!(
        "the standard plugins are compiled for {TARGET}, which is not installed: run `rustup target add {TARGET}`"
    ))
}

/// Returns the folder `plugins` in cargo's target folder. `out` is below `PROFILE/build` there. In a cross build it is
/// one level deeper, in a folder for the target triple, on which the plugins don't depend.
fn target_dir(out: &Path) -> Result<PathBuf, String> {
    let machine = env::var_os("TARGET");
    let folder = out.ancestors().skip_while(|folder| !folder.ends_with("build")).nth(2);
    let folder = folder.ok_or_else(|| format!("{} is not in a target folder", out.display()))?;
    let target = folder.parent().filter(|_| folder.file_name() == machine.as_deref()).unwrap_or(folder);
    Ok(target.join("plugins"))
}

/// Compiles the plugins' workspace, and returns the components of the standard plugins by name.
fn build(plugins: &Path, target_dir: &Path) -> Result<BTreeMap<String, PathBuf>, String> {
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args(["build", "--release", "--target", TARGET, "--message-format=json-render-diagnostics"]);
    cargo.arg("--target-dir").arg(target_dir);
    if is_debug() {
        for setting in DEBUG_PROFILE {
            cargo.args(["--config", &format!("profile.release.{setting}")]);
        }
    }
    if plugins.join("Cargo.lock").exists() {
        cargo.arg("--locked");
    }
    for (name, _) in env::vars_os() {
        if HOST_VARIABLES.iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            cargo.env_remove(name);
        }
    }
    let output = cargo.current_dir(plugins).stderr(Stdio::inherit()).output();
    let output = output.map_err(|error| format!("cargo does not run: {error}"))?;
    if !output.status.success() {
        return Err(format!("the standard plugins in {} do not compile: see the messages of cargo", plugins.display()));
    }

    let built: BTreeMap<_, _> = String::from_utf8_lossy(&output.stdout).lines().filter_map(component).collect();
    for folder in entries(plugins)?.iter().filter(|folder| folder.join("plugin.toml").exists()) {
        let name = folder.file_name().map(OsStr::to_string_lossy).unwrap_or_default();
        if !built.contains_key(name.as_ref()) {
            println!("cargo::warning=plugins/{name} is no member of the workspace plugins/ with a cdylib: left out");
        }
    }
    Ok(built)
}

/// Returns the name and component of a standard plugin, if this line of cargo's JSON output reports one.
fn component(line: &str) -> Option<(String, PathBuf)> {
    let message: serde_json::Value = serde_json::from_str(line).ok()?;
    let folder = Path::new(message.get("manifest_path")?.as_str()?).parent()?;
    if !folder.join("plugin.toml").exists() {
        return None;
    }
    let files = message.get("filenames")?.as_array()?;
    let file = files.iter().filter_map(|file| file.as_str()).find(|file| file.ends_with(".wasm"))?;
    Some((folder.file_name()?.to_str()?.to_owned(), PathBuf::from(file)))
}
