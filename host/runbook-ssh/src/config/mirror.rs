//! Writes copies of the configuration files for another home directory. ssh takes the home from the user database,
//! while this program uses `$HOME`.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use crate::config::{Directive, SshConfig, words};

/// Temporary copies of the configuration files in which the home directory is spelled out.
pub(super) struct ConfigCopies {
    dir: tempfile::TempDir,
    /// The paths of the original files, by index.
    originals: Vec<PathBuf>,
}

impl ConfigCopies {
    /// Returns the path of the file that includes all others.
    pub(super) fn top(&self) -> PathBuf {
        self.dir.path().join("config")
    }

    fn copy(&self, index: usize) -> PathBuf {
        self.dir.path().join(format!("{index}.conf"))
    }

    /// Replaces the paths of the copies in ssh's message by the original paths.
    pub(super) fn with_original_paths(&self, words: &str) -> String {
        let numbered = self.originals.iter().enumerate().rev();
        numbered.fold(words.to_owned(), |words, (index, original)| {
            words.replace(&self.copy(index).display().to_string(), &original.display().to_string())
        })
    }
}

/// Writes the copies. `None` if they can't be written, or if the home directory's name would need quoting.
pub(super) fn write(config: &SshConfig, home: &Path) -> Option<ConfigCopies> {
    let home = home.to_str().filter(|home| home.chars().all(|c| c.is_alphanumeric() || "/._-+@".contains(c)))?;
    let dir = tempfile::Builder::new().prefix("runbook-ssh-").tempdir().ok()?;
    let originals = config.files.iter().map(|file| file.path.clone()).collect();
    let mirror = ConfigCopies { dir, originals };
    let include = |text: &mut String, files: &[usize]| {
        text.push_str("Include");
        files.iter().for_each(|file| {
            let _ = write!(text, " \"{}\"", mirror.copy(*file).display());
        });
    };

    for (index, file) in config.files.iter().enumerate() {
        let mut text = String::with_capacity(file.text.len());
        for (number, line) in (1..).zip(file.text.split('\n')) {
            match file.lines.iter().find(|known| known.number == number).map(|known| &known.directive) {
                Some(Directive::Include(files)) if files.is_empty() => {}
                Some(Directive::Include(files)) => include(&mut text, files),
                _ => text.push_str(&expand_home(line, home)),
            }
            text.push('\n');
        }
        std::fs::write(mirror.copy(index), text).ok()?;
    }

    let mut top = String::new();
    for root in &config.roots {
        include(&mut top, &[*root]);
        top.push('\n');
    }
    std::fs::write(mirror.top(), top).ok()?;
    Some(mirror)
}

/// Replaces `~` and `%d` in a line by the home directory.
fn expand_home(line: &str, home: &str) -> String {
    if words::keyword(line).is_none() {
        return line.to_owned();
    }
    let mut out = String::with_capacity(line.len());
    let mut before = ' ';
    let mut chars = line.chars().peekable();

    while let Some(c) = chars.next() {
        match (c, chars.peek()) {
            ('~', None | Some('/' | ' ' | '"' | '\'' | '\r')) if matches!(before, ' ' | '\t' | '=' | '"' | '\'') => {
                out.push_str(home);
            }
            ('%', Some('d')) => {
                chars.next();
                out.push_str(home);
            }
            ('%', Some('%')) => {
                chars.next();
                out.push_str("%%");
            }
            _ => out.push(c),
        }
        before = c;
    }
    out
}

#[cfg(test)]
mod tests {
    use super::expand_home;

    #[test]
    fn homes() {
        for (line, expected) in [
            ("IdentityFile ~/.ssh/a", "IdentityFile /h/.ssh/a"),
            ("IdentityFile='~/my key'", "IdentityFile='/h/my key'"),
            ("IdentityFile %d/%%d/a~/b", "IdentityFile /h/%%d/a~/b"),
            ("# ~/x", "# ~/x"),
            ("ProxyCommand sh -c '~/bin/way %h'", "ProxyCommand sh -c '/h/bin/way %h'"),
        ] {
            assert_eq!(expand_home(line, "/h"), expected);
        }
    }
}
