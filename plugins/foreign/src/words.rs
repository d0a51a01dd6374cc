//! Words for people.

pub(crate) use runbook_backup_core::words::count;

/// Returns a size such as "1.4 GB".
pub(crate) fn size(bytes: u64) -> String {
    let units = [(1e12, "TB"), (1e9, "GB"), (1e6, "MB"), (1e3, "kB")];
    let unit = units.into_iter().find(|(unit, _)| bytes as f64 >= *unit);
    unit.map_or_else(|| format!("{bytes} B"), |(unit, name)| format!("{:.1} {name}", bytes as f64 / unit))
}

/// Joins names with commas. Of a long list, only the beginning is named.
pub(crate) fn list(names: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    const MOST: usize = 12;
    let names: Vec<String> = names.into_iter().map(|name| name.as_ref().to_owned()).collect();
    match names.split_at_checked(MOST) {
        Some((first, rest)) if rest.len() > 1 => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

/// Returns a name that can be that of a file, a runbook or a step.
pub(crate) fn plain(name: &str, separator: &str) -> String {
    let words = name.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let plain: String = words.collect::<Vec<_>>().join(separator).to_ascii_lowercase().chars().take(40).collect();
    match plain.trim_end_matches(separator) {
        "" => "backup".to_owned(),
        plain if plain.starts_with(|c: char| c.is_ascii_digit()) => format!("n{plain}"),
        plain => plain.to_owned(),
    }
}
