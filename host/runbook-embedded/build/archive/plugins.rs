//! Compiles and packs the standard plugins.
//!
//! They are a workspace of their own. Every member of `plugins/` with a `plugin.toml` is a standard plugin, and has the
//! name of its folder.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs};

use sha2::{Digest as _, Sha256};

use super::index::PluginEntry;
use super::outline::outline;
use super::{Build, Contents, entries, watch};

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
const DEBUG_PROFILE: [&str; 2] = ["lto = 'off'", "opt-level = 1"];

/// More settings, with which an edit compiles only a part of its plugin. They make the first build slower.
const INCREMENTAL_PROFILE: [&str; 3] = ["incremental = true", "codegen-units = 16", "package.'*'.codegen-units = 1"];

pub(super) fn pack(build: &Build, contents: &mut Contents) -> Result<Vec<PluginEntry>, String> {
    let plugins = build.root.join("plugins");
    watch(&build.root.join("wit"));
    // Plugins in other languages aren't embedded, and their builds leave output in their folders.
    let is_source = |path: &&PathBuf| !["target", "python", "js"].iter().any(|name| path.ends_with(name));
    entries(&plugins)?.iter().filter(is_source).for_each(|path| watch(path));
    target_installed()?;

    let mut packed = Vec::new();
    for (name, component) in compile(build, &plugins)? {
        let bytes = fs::read(&component).map_err(|error| format!("{} cannot be read: {error}", component.display()))?;
        let outline = outline(&bytes).ok_or_else(|| format!("{} is no WebAssembly", component.display()))?;
        let deflated = miniz_oxide::deflate::compress_to_vec(&bytes, if build.is_debug { 1 } else { 9 });
        packed.push(PluginEntry {
            name,
            outline: contents.add(&outline),
            deflated: contents.add(&deflated),
            size: bytes.len(),
            sha256: hex::encode(Sha256::digest(&bytes)),
        });
    }
    Ok(packed)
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

/// Returns the folder `plugins` in cargo's target folder. In a cross build, the profile's folder is one level deeper, in
/// a folder for the target triple, on which the plugins don't depend.
fn target_dir(build: &Build) -> PathBuf {
    let mut target = build.profile_folder.clone();
    target.pop();
    if target.file_name() == env::var_os("TARGET").as_deref() {
        target.pop();
    }
    target.join("plugins")
}

/// Compiles the plugins' workspace, and returns the components of the standard plugins by name.
fn compile(build: &Build, plugins: &Path) -> Result<BTreeMap<String, PathBuf>, String> {
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args(["build", "--release", "--target", TARGET, "--message-format=json-render-diagnostics"]);
    cargo.arg("--target-dir").arg(target_dir(build));
    if build.is_debug {
        let is_incremental = env::var_os("CARGO_INCREMENTAL").is_none_or(|value| value != "0");
        for setting in DEBUG_PROFILE.iter().chain(INCREMENTAL_PROFILE.iter().filter(|_| is_incremental)) {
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
