//! Lists and sizes in messages.

/// Joins names with commas.
pub fn list(names: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    names.into_iter().map(|name| name.as_ref().to_owned()).collect::<Vec<_>>().join(", ")
}

/// Formats a number with its noun: "1 stack", "2 stacks".
pub fn count<N: std::fmt::Display + PartialEq + From<u8>>(number: N, noun: &str) -> String {
    format!("{number} {noun}{}", if number == N::from(1) { "" } else { "s" })
}

/// Lists names behind their noun: "the volume a", "the volumes a, b". Returns `None` if there are none.
pub fn named(noun: &str, names: &[&String]) -> Option<String> {
    (!names.is_empty()).then(|| format!("the {noun}{} {}", if names.len() == 1 { "" } else { "s" }, list(names)))
}

/// Formats a size: "12 kB", "340 MB", "1.2 GB".
pub fn size(bytes: u64) -> String {
    match bytes {
        ..1_000_000 => format!("{} kB", bytes.div_ceil(1000)),
        1_000_000..1_000_000_000 => format!("{} MB", bytes / 1_000_000),
        _ => format!("{}.{} GB", bytes / 1_000_000_000, bytes / 100_000_000 % 10),
    }
}
