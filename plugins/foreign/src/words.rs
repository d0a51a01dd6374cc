//! Words for people.

pub(crate) use runbook_backup_core::words::{count, size};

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

/// Returns the words of a name in small letters, without those that any backup may have.
pub(crate) fn telling(name: &str) -> Vec<String> {
    let common = ["", "backup", "backups", "bak", "docker", "earlier", "full", "vol", "volume", "volumes"];
    let words = name.split(|c: char| !c.is_alphanumeric()).map(str::to_lowercase);
    words.filter(|it| !common.contains(&it.as_str()) && !crate::dates::is_period(it)).collect()
}

/// True if one name has all [`telling`] words of another, in a row.
pub(crate) fn mentions(name: &str, other: &str) -> bool {
    let other = telling(other);
    !other.is_empty() && telling(name).windows(other.len()).any(|it| it == other)
}
