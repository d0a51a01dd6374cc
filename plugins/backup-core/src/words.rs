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

/// Formats a size: "12 B", "1.4 GB".
pub fn size(bytes: u64) -> String {
    let units = [(1e12, "TB"), (1e9, "GB"), (1e6, "MB"), (1e3, "kB")];
    let unit = units.into_iter().find(|(unit, _)| bytes as f64 >= *unit);
    unit.map_or_else(|| format!("{bytes} B"), |(unit, name)| format!("{:.1} {name}", bytes as f64 / unit))
}
