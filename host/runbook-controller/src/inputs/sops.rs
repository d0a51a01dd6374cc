//! Decrypts files with the program `sops`, and finds the single secrets in a decrypted file.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};

use runbook_language::plan::{InputDef, InputFrom};
use runbook_model::document::Document;
use runbook_model::redact::{MIN_CREATED_SECRET_CHARS, MIN_SECRET_CHARS};
use runbook_model::text;
use serde_json::{Map, Value};

/// The start of each value that sops has encrypted.
pub(super) const CIPHERTEXT: &str = "ENC[AES256_GCM,";

/// The reason why a file wasn't decrypted. Each message follows the name of the file.
#[derive(Debug, Clone, thiserror::Error)]
pub(super) enum SopsError {
    #[error("needs sops, which is not installed on this computer: get it from https://github.com/getsops/sops")]
    NotInstalled,
    #[error("needs sops, which cannot be started: {0}")]
    Spawn(String),
    #[error("is not a sops file: it has no sops metadata. If it isn't encrypted, write `file` in place of `sops`")]
    NotEncrypted,
    #[error(
        "is encrypted with sops, and no identity on this computer opens it: put your age key into \
         ~/.config/sops/age/keys.txt, or name its file in $SOPS_AGE_KEY_FILE. `sops decrypt` shows which keys it tries"
    )]
    NoIdentity,
    #[error("was changed or damaged after sops encrypted it (its MAC doesn't match): take an earlier copy")]
    Damaged,
    #[error("could not be decrypted: sops ended with {0}. `sops decrypt` shows why")]
    Exit(std::process::ExitStatus),
    #[error("does not hold text: {0}")]
    NotText(String),
}

/// Decrypts the content of the file at `path`.
pub(super) fn decrypt(path: &str, encrypted: &str, folder: &str) -> Result<String, SopsError> {
    let format = format_of(path, encrypted).ok_or(SopsError::NotEncrypted)?;
    let not_started = |error: io::Error| match error.kind() {
        io::ErrorKind::NotFound => SopsError::NotInstalled,
        _ => SopsError::Spawn(error.to_string()),
    };
    // sops gets the text as we have read it, since it fails on a byte-order mark or CRLF. It asks for passphrases at
    // the terminal itself. Its errors may quote the file, so they aren't shown.
    let mut sops = Command::new("sops")
        .args(["--decrypt", "--input-type", format, "--output-type", format, "/dev/stdin"])
        .current_dir(folder)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .map_err(not_started)?;
    let stdin = sops.stdin.take();
    let output = std::thread::scope(|scope| {
        // If sops stops reading, its exit code says why.
        scope.spawn(|| stdin.map(|mut stdin| stdin.write_all(encrypted.as_bytes())));
        sops.wait_with_output()
    });
    let output = output.map_err(not_started)?;
    match output.status.code() {
        Some(0) => text::read(&output.stdout).map_err(|why| SopsError::NotText(why.to_string())),
        // The codes are in sops' cmd/sops/codes: a value, or the MAC, doesn't decrypt; the MAC differs or is missing.
        Some(24 | 25 | 51 | 52) => Err(SopsError::Damaged),
        Some(128) => Err(SopsError::NoIdentity),
        _ => Err(SopsError::Exit(output.status)),
    }
}

/// Returns sops' name for the format of an encrypted file, or `None` if it has no metadata. sops itself goes by the
/// extension, which names such as `prod.env.enc` don't have.
fn format_of(path: &str, text: &str) -> Option<&'static str> {
    if let Ok(object) = serde_json::from_str::<Map<String, Value>>(text) {
        // A file of no known format is wrapped as `data`. Only the name tells it from JSON with that one key.
        let is_wrapped = object.len() == 2 && object.get("data").is_some_and(Value::is_string);
        let is_named_json = path.rsplit('/').next().is_some_and(|name| name.ends_with(".json"));
        return object.contains_key("sops").then_some(if is_wrapped && !is_named_json { "binary" } else { "json" });
    }
    let marks = [("sops:", "yaml"), ("sops_mac=", "dotenv"), ("sops_version=", "dotenv"), ("[sops]", "ini")];
    let found = marks.into_iter().find(|(mark, _)| text.lines().any(|line| line.starts_with(mark)));
    found.map(|(_, format)| format)
}

/// Returns the file in which sops looks for age identities, if it exists.
pub(crate) fn identity_file(home: &str) -> Option<String> {
    let config = std::env::var("XDG_CONFIG_HOME").unwrap_or_else(|_| format!("{home}/.config"));
    let file = std::env::var("SOPS_AGE_KEY_FILE").unwrap_or_else(|_| format!("{config}/sops/age/keys.txt"));
    Path::new(&file).exists().then_some(file)
}

/// Adds the single values of each wholly decrypted file to the secrets of a run, as `INPUT.KEY`. It goes by the
/// decrypted text, so it also works where a bundle or a schedule has supplied that.
pub(crate) fn add_single_values(inputs: &[InputDef], secrets: &mut BTreeMap<String, String>) {
    for input in inputs.iter().filter(|input| matches!(input.from, Some(InputFrom::Sops { key: None, .. }))) {
        let Some(document) = secrets.get(&input.name).and_then(|text| Document::parse(text).ok()) else { continue };
        for (key, value) in document.values().map(|(key, value)| (key, value.trim())) {
            if is_worth_hiding(key, value) && !secrets.values().any(|known| known == value) {
                // In the name of a secret, a colon would mark an encoded form.
                let key = key.replace(|c: char| !c.is_alphanumeric() && !"._-".contains(c), "_");
                let mut name = format!("{}.{key}", input.name);
                while secrets.contains_key(&name) {
                    name.push('_');
                }
                secrets.insert(name, value.to_owned());
            }
        }
    }
}

/// True if a value is to be redacted. Plugins get redacted answers too, so hiding `true`, `1000`, a folder or the tag
/// of an image would break them.
fn is_worth_hiding(key: &str, value: &str) -> bool {
    const SECRET_WORDS: [&str; 9] = ["pass", "pw", "secret", "token", "key", "pin", "salt", "auth", "credential"];
    const PLACES: &str = "data home volume dir path location folder root file";
    /// The length from which a mix of letters and other characters is unlikely to appear by chance.
    const MIN_MIXED_CHARS: usize = 8;

    let (key, length) = (key.to_lowercase(), value.chars().count());
    if length < MIN_SECRET_CHARS || ["true", "false", "null", "none"].contains(&value.to_lowercase().as_str()) {
        return false;
    }
    // In a file with several documents, each key begins with a number.
    let key = key.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
    let last_word = key.rsplit(['.', '_', '-']).next().unwrap_or_default();
    let is_of_kubernetes_secret = key.starts_with("stringdata.") || key.starts_with("data.");
    if is_of_kubernetes_secret || SECRET_WORDS.iter().any(|word| last_word.contains(word)) {
        return true;
    }
    let is_folder = value.starts_with('/') || value.starts_with("./");
    let is_setting = match last_word {
        "version" | "tag" | "image" => true,
        word => PLACES.split(' ').any(|place| place == word) && is_folder,
    };
    let names_an_object = key.starts_with("compose_") || key.starts_with("metadata.") || key == "apiversion";
    if is_setting || names_an_object {
        return false;
    }
    let is_mixed =
        value.contains(char::is_alphabetic) && value.contains(|c: char| !c.is_alphabetic() && !"-_/".contains(c));
    length >= MIN_CREATED_SECRET_CHARS || length >= MIN_MIXED_CHARS && is_mixed
}
