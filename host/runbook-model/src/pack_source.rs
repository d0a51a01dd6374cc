//! Parses the source of a pack: a value under `[packs]` in a runbook.

/// The place that a pack comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PackSource {
    /// A file or directory on this machine. The path begins with `.`, `/` or `~`.
    Path(String),
    /// A pack in the local store, by the name that it has in registries.
    Stored(Reference),
}

/// The name of a pack: `[REGISTRY/]NAME[:VERSION][@sha256:DIGEST]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reference {
    /// The registry and name, such as `registry.home.example/bob/zfs` or `bob/zfs`.
    pub repository: String,
    /// The tag after the colon.
    pub tag: Option<String>,
    /// The digest: `sha256:` and 64 hex digits.
    pub digest: Option<String>,
}

/// The error for a string that is neither a path nor the name of a pack.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{text}` names no pack")]
pub struct InvalidPackSource {
    /// The invalid string.
    pub text: String,
    /// Advice on how to write it.
    pub help: String,
}

const HELP: &str = "write \"NAME:VERSION\" or \"NAME@sha256:DIGEST\", perhaps with a registry before the name, \
    or a path that begins with `./`, `/` or `~/`";

impl PackSource {
    /// Parses a value under `[packs]`.
    ///
    /// # Errors
    ///
    /// The value is neither a path nor the name of a pack.
    pub fn parse(text: &str) -> Result<Self, InvalidPackSource> {
        let wrong = |help: &str| InvalidPackSource { text: text.to_owned(), help: help.to_owned() };
        if text.starts_with(['.', '/', '~']) {
            return Ok(Self::Path(text.to_owned()));
        }

        let (rest, digest) = match text.split_once('@') {
            Some((rest, digest)) if is_digest(digest) => (rest, Some(digest.to_owned())),
            Some((rest, version)) if version.starts_with(|c: char| c.is_ascii_digit()) => {
                return Err(wrong(&format!("a version stands behind a colon: \"{rest}:{version}\"")));
            }
            Some(_) => return Err(wrong("a digest is `sha256:` and 64 lower-case hex digits")),
            None => (text, None),
        };

        // A colon before the last slash belongs to a port.
        let at = rest.rfind(':').filter(|colon| rest.rfind('/').is_none_or(|slash| slash < *colon));
        let (repository, tag) = match at {
            Some(at) => (&rest[..at], Some(rest[at + 1..].to_owned())),
            None => (rest, None),
        };
        if std::path::Path::new(repository).extension().is_some_and(|ending| ending == "pack") {
            return Err(wrong(&format!("a path begins with `./`: \"./{text}\"")));
        }

        let good =
            |part: &str| !part.is_empty() && part.chars().all(|c| c.is_ascii_alphanumeric() || "-_.:".contains(c));
        let tag_is_good = tag.as_deref().is_none_or(|tag| good(tag) && !tag.contains(':'));
        if !repository.split('/').all(good) || !tag_is_good {
            return Err(wrong(HELP));
        }
        Ok(Self::Stored(Reference { repository: repository.to_owned(), tag, digest }))
    }
}

impl Reference {
    /// True if the reference is to a pack with this name, in any registry or namespace.
    pub fn is_of(&self, name: &str) -> bool {
        self.repository.strip_suffix(name).is_some_and(|before| before.is_empty() || before.ends_with('/'))
    }

    /// Returns the tag if it is a version with three numbers. Other tags, such as `latest`, can move from one pack to
    /// another.
    pub fn version(&self) -> Option<&str> {
        let tag = self.tag.as_deref()?;
        let numbers: Vec<&str> = tag.split('-').next()?.split('.').collect();
        let is_number = |text: &&str| !text.is_empty() && text.chars().all(|c| c.is_ascii_digit());
        (numbers.len() == 3 && numbers.iter().all(is_number)).then_some(tag)
    }
}

impl std::fmt::Display for Reference {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.repository)?;
        if let Some(tag) = &self.tag {
            write!(f, ":{tag}")?;
        }
        match &self.digest {
            Some(digest) => write!(f, "@{digest}"),
            None => Ok(()),
        }
    }
}

fn is_digest(text: &str) -> bool {
    let hex = |hex: &str| hex.len() == 64 && hex.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
    text.strip_prefix("sha256:").is_some_and(hex)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_paths_and_names() {
        let digest = format!("sha256:{}", "0a".repeat(32));
        let path = |text: &str| PackSource::Path(text.to_owned());
        let stored = |repository: &str, tag: Option<&str>, digest: Option<&str>| {
            let owned = |text: &str| text.to_owned();
            PackSource::Stored(Reference {
                repository: repository.to_owned(),
                tag: tag.map(owned),
                digest: digest.map(owned),
            })
        };
        let cases = [
            ("./zfs.pack".to_owned(), path("./zfs.pack")),
            ("../x".to_owned(), path("../x")),
            ("~/packs/zfs".to_owned(), path("~/packs/zfs")),
            ("bob/zfs:1.2.0".to_owned(), stored("bob/zfs", Some("1.2.0"), None)),
            ("zfs".to_owned(), stored("zfs", None, None)),
            (format!("bob/zfs@{digest}"), stored("bob/zfs", None, Some(&digest))),
            ("localhost:5000/bob/zfs".to_owned(), stored("localhost:5000/bob/zfs", None, None)),
            (format!("localhost:5000/zfs:1.0.0@{digest}"), stored("localhost:5000/zfs", Some("1.0.0"), Some(&digest))),
        ];
        for (text, wanted) in cases {
            assert_eq!(PackSource::parse(&text), Ok(wanted.clone()), "{text}");
            if let PackSource::Stored(reference) = wanted {
                assert_eq!(reference.to_string(), text);
            }
        }
        for (text, help) in [
            ("bob/zfs@1.2.0", "bob/zfs:1.2.0"),
            ("zfs-1.2.0.pack", "./zfs-1.2.0.pack"),
            ("bob/zfs@sha256:123", "64"),
            ("", "NAME:VERSION"),
            ("bob//zfs", "NAME:VERSION"),
            ("bob/zfs:", "NAME:VERSION"),
            ("http://x/y", "NAME:VERSION"),
        ] {
            let error = PackSource::parse(text).expect_err(text);
            assert!(error.help.contains(help), "{text}: {}", error.help);
        }
    }

    #[test]
    fn a_tag_that_is_no_version_floats() {
        for (text, version) in [
            ("zfs:1.2.0", Some("1.2.0")),
            ("zfs:1.2.0-rc.1", Some("1.2.0-rc.1")),
            ("zfs:latest", None),
            ("zfs:1", None),
            ("zfs:1.2", None),
            ("zfs", None),
        ] {
            let Ok(PackSource::Stored(reference)) = PackSource::parse(text) else { panic!("{text}") };
            assert_eq!(reference.version(), version, "{text}");
        }
    }

    #[test]
    fn a_name_is_the_end_of_where_it_lies() {
        let Ok(PackSource::Stored(reference)) = PackSource::parse("registry.home.example/bob/zfs:1.0.0") else {
            panic!()
        };
        for (name, is) in [("bob/zfs", true), ("zfs", true), ("ob/zfs", false), ("eve/zfs", false)] {
            assert_eq!(reference.is_of(name), is, "{name}");
        }
    }
}
