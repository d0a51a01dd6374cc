//! Reads the manifest, imports and exports from the sections of a component.

use runbook_model::manifest::{Manifest, SECTION};
use sha2::{Digest as _, Sha256};
use wasmparser::{Chunk, Encoding, Parser, Payload};

use crate::check::{Mistake, check};

/// The maximum bytes of a component. An interpreter compiled to WebAssembly takes about 20 MiB.
pub const MAX_COMPONENT: usize = 128 << 20;

/// The maximum bytes of a manifest.
pub const MAX_MANIFEST: usize = 4 << 20;

/// The maximum number of imports, and of exports. The plugin world has 5 interfaces, and WASI about 30.
const MAX_NAMES: usize = 1000;

/// The facts about a plugin that are known without running it.
#[derive(Debug, Clone, PartialEq)]
pub struct Component {
    /// The validated manifest.
    pub manifest: Manifest,
    /// The manifest's JSON as it is stored in the component.
    pub manifest_json: String,
    /// The SHA-256 of the component in lower-case hex.
    pub sha256: String,
    /// The imports in their order, such as `runbook:ssh/machines@0.1.0`. The plugin can reach nothing else.
    pub imports: Vec<String>,
    /// The exports in their order.
    pub exports: Vec<String>,
}

impl Component {
    /// Returns the imports that are capabilities, which the plugin can use once they are granted.
    pub fn capabilities(&self) -> impl Iterator<Item = &str> {
        let shared = |name: &str| name.starts_with("runbook:base/") || name.starts_with("runbook:plugin/");
        self.imports.iter().map(String::as_str).filter(move |name| name.starts_with("runbook:") && !shared(name))
    }
}

/// The reason why a file isn't a plugin.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum ReadError {
    /// The file is larger than [`MAX_COMPONENT`].
    #[error("it is larger than {} MiB", MAX_COMPONENT >> 20)]
    TooLarge,
    /// The file isn't WebAssembly.
    #[error("it is not WebAssembly")]
    NotWasm,
    /// The file is a core module.
    #[error("it is a core WebAssembly module, not a component (build it for the target wasm32-wasip2)")]
    CoreModule,
    /// The file is damaged, or uses features that are newer than this program.
    #[error("it is damaged, or newer than this version of runbook: {message} (at byte {offset})")]
    Malformed {
        /// The parser's message.
        message: String,
        /// The byte offset of the problem.
        offset: u64,
    },
    /// The component has too many imports or exports.
    #[error("it has more than {MAX_NAMES} imports or exports")]
    TooManyNames,
    /// The component has no manifest.
    #[error("it has no manifest (no custom section `{SECTION}`), so it is not a runbook plugin")]
    NoManifest,
    /// The component has several manifests.
    #[error("it has several manifests (custom sections `{SECTION}`), one is allowed")]
    SeveralManifests,
    /// The manifest is larger than [`MAX_MANIFEST`].
    #[error("its manifest is larger than {} KiB", MAX_MANIFEST >> 10)]
    ManifestTooLarge,
    /// The manifest isn't JSON of the right shape.
    #[error("its manifest cannot be read: {0}")]
    ManifestShape(String),
    /// The manifest fails validation.
    #[error("its manifest is wrong: {}", join(.0))]
    ManifestWrong(Vec<Mistake>),
}

fn join(mistakes: &[Mistake]) -> String {
    mistakes.iter().map(Mistake::to_string).collect::<Vec<_>>().join("; ")
}

/// Returns the SHA-256 in lower-case hex, which identifies a component.
pub fn digest(bytes: &[u8]) -> String {
    hex::encode(Sha256::digest(bytes))
}

/// Reads and validates a component.
///
/// # Errors
///
/// Fails if the bytes aren't a component, or if it has no valid manifest.
pub fn read(bytes: &[u8]) -> Result<Component, ReadError> {
    let component = read_own(bytes, String::new())?;
    let mistakes = check(&component.manifest);
    if !mistakes.is_empty() {
        return Err(ReadError::ManifestWrong(mistakes));
    }
    Ok(Component { sha256: digest(bytes), ..component })
}

/// Like [`read`], for a component that is built into the program. It skips hashing and validation, which would cost
/// each run a few milliseconds. The build and the tests have done both.
///
/// # Errors
///
/// Fails if the bytes aren't a component, or if it has no manifest.
pub fn read_own(bytes: &[u8], sha256: String) -> Result<Component, ReadError> {
    let sections = scan(bytes)?;
    let section = sections.manifest.ok_or(ReadError::NoManifest)?;
    if section.len() > MAX_MANIFEST {
        return Err(ReadError::ManifestTooLarge);
    }
    let text = std::str::from_utf8(section).map_err(|e| ReadError::ManifestShape(e.to_string()))?;
    let mut manifest: Manifest = serde_json::from_str(text).map_err(|e| ReadError::ManifestShape(e.to_string()))?;
    manifest.fill_in_scripts().map_err(|e| ReadError::ManifestShape(e.to_string()))?;
    Ok(Component {
        manifest,
        manifest_json: text.to_owned(),
        sha256,
        imports: sections.imports,
        exports: sections.exports,
    })
}

/// True if a component has a manifest section, valid or not.
pub(crate) fn has_manifest(bytes: &[u8]) -> Result<bool, ReadError> {
    scan(bytes).map(|sections| sections.manifest.is_some())
}

#[derive(Default)]
struct Sections<'a> {
    manifest: Option<&'a [u8]>,
    imports: Vec<String>,
    exports: Vec<String>,
}

fn scan(bytes: &[u8]) -> Result<Sections<'_>, ReadError> {
    if bytes.len() > MAX_COMPONENT {
        return Err(ReadError::TooLarge);
    }
    if !bytes.starts_with(b"\0asm") {
        return Err(ReadError::NotWasm);
    }

    if Parser::is_core_wasm(bytes) {
        return Err(ReadError::CoreModule);
    }
    let mut sections = Sections::default();
    let (mut parser, mut rest) = (Parser::new(0), bytes);

    // The parsers of the enclosing levels; empty at the top level. A compiler puts the manifest into the core module,
    // one level down.
    let mut outer = Vec::new();
    loop {
        let chunk = parser.parse(rest, true).map_err(malformed)?;
        let Chunk::Parsed { consumed, payload } = chunk else { return Err(cut_short(bytes)) };
        rest = &rest[consumed..];
        match payload {
            Payload::Version { encoding: Encoding::Module, .. } if outer.is_empty() => {
                return Err(ReadError::CoreModule);
            }
            Payload::ModuleSection { parser: inner, .. } | Payload::ComponentSection { parser: inner, .. } => {
                outer.push(std::mem::replace(&mut parser, inner));
            }
            // Skip the code, which is most of a component. Its pages then needn't even be read from disk.
            Payload::CodeSectionStart { size, .. } => {
                parser.skip_section();
                rest = rest.get(size as usize..).ok_or_else(|| cut_short(bytes))?;
            }
            Payload::End(_) => match outer.pop() {
                Some(parent) => parser = parent,
                None => return Ok(sections),
            },
            Payload::CustomSection(section) if section.name() == SECTION => {
                let earlier = sections.manifest.replace(section.data());
                if earlier.is_some() {
                    return Err(ReadError::SeveralManifests);
                }
            }
            Payload::ComponentImportSection(reader) if outer.is_empty() => {
                for import in reader {
                    push(&mut sections.imports, import.map_err(malformed)?.name.name)?;
                }
            }
            Payload::ComponentExportSection(reader) if outer.is_empty() => {
                for export in reader {
                    push(&mut sections.exports, export.map_err(malformed)?.name.name)?;
                }
            }
            _ => {}
        }
    }
}

fn cut_short(bytes: &[u8]) -> ReadError {
    ReadError::Malformed { message: "unexpected end-of-file".to_owned(), offset: bytes.len() as u64 }
}

fn push(names: &mut Vec<String>, name: &str) -> Result<(), ReadError> {
    if names.len() == MAX_NAMES {
        return Err(ReadError::TooManyNames);
    }
    names.push(name.to_owned());
    Ok(())
}

fn malformed(error: wasmparser::BinaryReaderError) -> ReadError {
    ReadError::Malformed { message: error.message().to_owned(), offset: error.offset() }
}
