//! Includes scripts in a `plugin.toml`: `"${file:scripts/x.sh}"` is replaced by the text of that file, relative to the
//! manifest.

use std::fmt::{self, Write as _};

const OPEN: &str = "\"${file:";
const CLOSE: &str = "}\"";

/// The reason why the files of a manifest can't be included. `E` is the error of the function that reads them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum IncludeError<E> {
    /// A reference has no valid name, or isn't closed.
    Malformed {
        /// The number of the line, from 1.
        line: usize,
    },
    /// A file can't be read.
    Read(E),
}

impl<E: fmt::Display> fmt::Display for IncludeError<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Malformed { line } => write!(f, "line {line}: {OPEN} needs a name and {CLOSE} behind it"),
            Self::Read(error) => error.fmt(f),
        }
    }
}

impl<E: fmt::Debug + fmt::Display> std::error::Error for IncludeError<E> {}

/// Returns the manifest with all included files filled in, and the names of those files.
///
/// # Errors
///
/// A reference is malformed, or `read` fails.
pub fn with_files<E>(
    manifest: &str,
    read: impl Fn(&str) -> Result<String, E>,
) -> Result<(String, Vec<String>), IncludeError<E>> {
    let mut pieces = manifest.split(OPEN);
    let (mut expanded, mut files) = (pieces.next().unwrap_or_default().to_owned(), Vec::new());
    for piece in pieces {
        let named = piece.split_once(CLOSE).filter(|(file, _)| !file.contains(['\n', '"']));
        let Some((file, rest)) = named else {
            let line = expanded.lines().count().max(1);
            return Err(IncludeError::Malformed { line });
        };
        push_toml_string(&mut expanded, &read(file).map_err(IncludeError::Read)?);
        expanded.push_str(rest);
        if !files.iter().any(|known| known == file) {
            files.push(file.to_owned());
        }
    }
    Ok((expanded, files))
}

/// Appends text as a TOML string of one line, so that errors further down keep their line numbers.
fn push_toml_string(expanded: &mut String, text: &str) {
    expanded.push('"');
    for character in text.chars() {
        match character {
            '"' | '\\' => expanded.extend(['\\', character]),
            '\n' => expanded.push_str("\\n"),
            character if character.is_control() => {
                // Writing to a `String` can't fail.
                let _ = write!(expanded, "\\u{:04X}", u32::from(character));
            }
            character => expanded.push(character),
        }
    }
    expanded.push('"');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_stands_for_its_text() {
        const TEXT: &str = "printf '%s\\n' \"$1\"\n\tcase é in esac\u{7f}\n";
        let read = |file: &str| (file == "a/b.sh").then(|| TEXT.to_owned()).ok_or_else(|| format!("no {file}"));
        let (expanded, files) =
            with_files("x = [\"${file:a/b.sh}\", \"c\"]\ny = \"${file:a/b.sh}\"\n", read).expect("it is there");
        let table: toml::Table = expanded.parse().expect("is TOML");
        assert_eq!((table["x"][0].as_str(), table["y"].as_str()), (Some(TEXT), Some(TEXT)));
        assert_eq!((expanded.lines().count(), files), (2, vec!["a/b.sh".to_owned()]));
        assert_eq!(with_files("x = \"${file:c.sh}\"", read), Err(IncludeError::Read("no c.sh".to_owned())));
        assert!(
            with_files("x = 1\ny = \"${file:c.sh\n\"}\"", read)
                .is_err_and(|error| error.to_string().starts_with("line 2: "))
        );
    }
}
