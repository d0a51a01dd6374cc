//! Recognizes secrets that are ordinary words, such as `backup`.
//!
//! Hiding such a word where it's the name of a field, a step or a folder would damage the journal, and reveal the word
//! by its neighbours.

use memchr::memmem::find;

use super::MIN_CREATED_SECRET_CHARS;

/// The definitions of the journal's records, which have the names of all its fields and variants.
const RECORDS: [&str; 13] = [
    include_str!("../bytes.rs"),
    include_str!("../call.rs"),
    include_str!("../call/answer.rs"),
    include_str!("../call/files.rs"),
    include_str!("../call/kube.rs"),
    include_str!("../call/note.rs"),
    include_str!("../call/secrets.rs"),
    include_str!("../call/ssh.rs"),
    include_str!("../event.rs"),
    include_str!("../event/change.rs"),
    include_str!("../event/run.rs"),
    include_str!("../event/step.rs"),
    include_str!("../journal.rs"),
];

/// True if a secret is a short word that journals or one of these texts have anyway. Other secrets never read `texts`.
pub fn is_own_word(value: &str, mut texts: impl Iterator<Item = Vec<u8>>) -> bool {
    let is_word = value.len() < MIN_CREATED_SECRET_CHARS && value.bytes().all(|it| it.is_ascii_alphabetic());
    is_word
        && (RECORDS.iter().any(|source| source.to_ascii_lowercase().contains(value))
            || texts.any(|text| find(&text, value.as_bytes()).is_some()))
}
