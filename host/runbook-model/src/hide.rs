//! Hides values in a diff that look like secrets.
//!
//! Declared secrets are redacted before they get here. But a diff also shows the lines around an edit, and may end up
//! in a report for other people. So passwords, keys and the like are recognised by their names and left out.

use std::sync::LazyLock;

use regex::{Captures, Regex};

use crate::call::{FileKind, FileWant, FilesWrite, Prior, WriteOp};
use crate::event::Diff;
use crate::redact;

const HIDDEN: &str = "(hidden)";

/// Matches a name that suggests a secret, followed by its value.
static NAMED_SECRET: LazyLock<Option<Regex>> = LazyLock::new(|| {
    let secret = "password|passwd|passphrase|secret|token|psk|\
        (?:private|preshared|api|access|auth|encryption|secret)key|[_.-]key";
    let assignment = format!(r#"(?:{secret})["']?\s*[:=]\s*|(?:requirepass|masterauth)\s+|\bkey\s*=\s*"#);
    let named = format!(r#"(?i)^([ +-]\s*(?:- )?(?:export\s+)?["']?[A-Za-z0-9_.-]*(?:{assignment}))(\S.*)$"#);
    Regex::new(&named).ok()
});

/// Matches the name of a secret environment variable in a Kubernetes object or Compose file. The value is on the next
/// line.
static ENV_NAME: LazyLock<Option<Regex>> = LazyLock::new(|| {
    Regex::new(r#"(?i)^[ +-]\s*(?:- )?name:\s*["']?[A-Z0-9_]*(?:password|passwd|secret|token|key)["']?$"#).ok()
});

static ENV_VALUE: LazyLock<Option<Regex>> = LazyLock::new(|| Regex::new(r"^([ +-]\s*(?:- )?value:\s*)(\S.*)$").ok());

/// Matches values that are safe to show: a boolean, a small number, a path, or a reference to the real value.
static HARMLESS_VALUE: LazyLock<Option<Regex>> = LazyLock::new(|| {
    let value =
        r"yes|no|on|off|true|false|null|none|~|\d{1,5}[a-z]?|[|>][+-]?|[\[{].*|\$.*|<.*>|%.*|/[\w./-]+|\u{27E6}.*";
    Regex::new(&format!(r#"(?i)^["']?(?:{value})?["']?[,;]?\s*(?:#.*)?$"#)).ok()
});

/// Matches the password in a URL such as `postgres://app:PASSWORD@db`.
static URL_PASSWORD: LazyLock<Option<Regex>> =
    LazyLock::new(|| Regex::new(r"(://[^\s/:@]*:)[^\s/$\u{27E6}{][^\s/]*@").ok());

/// True if only the owner can read a file with this mode.
pub fn is_private_mode(mode: u32) -> bool {
    mode & 0o044 == 0
}

/// True if a change writes a file that only its owner can read, before or afterwards. A link counts too, because it may
/// lead to such a file.
pub fn is_private(op: &WriteOp, prior: &Prior) -> bool {
    let WriteOp::Files(FilesWrite { want: FileWant::File { attributes, .. }, .. }) = op else { return false };
    let before = if let Prior::File(prior) = prior { prior.stat.as_ref() } else { None };
    attributes.mode.is_some_and(is_private_mode)
        || before.is_some_and(|stat| stat.kind == FileKind::Link || is_private_mode(stat.mode))
}

/// Replaces the text of a diff with a line that says how to see it.
pub fn private_text(diff: Diff) -> Diff {
    let note = || "(private file: `plan --show-private` shows the text)\n".to_owned();
    Diff { text: diff.text.map(|_| note()), ..diff }
}

/// Hides the removed lines of a unified diff if the new text gains a secret. They may hold its old value, which the
/// redactor doesn't know.
pub(crate) fn old_secrets(diff: String, before: &str, after: &str) -> String {
    let count = |text: &str, name: &String| text.matches(&redact::token(name)).count();
    let is_new = |name: &String| count(after, name) > count(before, name) || !before.contains(name.as_str());
    if !redact::names(after).iter().any(is_new) {
        return diff;
    }

    // The text before a secret, such as its key, is safe to show in the old line too.
    let added = diff.lines().filter_map(|line| line.strip_prefix('+'));
    let keys: Vec<&str> = added.filter_map(|line| Some(line.split_once('\u{27E6}')?.0)).collect();
    let hide = |(number, line): (usize, &str)| match line.strip_prefix('-') {
        // The first line is the header that names the file.
        Some(old) if number > 0 => {
            let key = keys.iter().filter(|key| old.starts_with(**key)).min_by_key(|key| key.len());
            format!("-{}{HIDDEN}\n", key.unwrap_or(&""))
        }
        _ => line.to_owned(),
    };
    diff.split_inclusive('\n').enumerate().map(hide).collect()
}

/// A diff that contains none of these words has no named secret to hide.
const KEYWORDS: [&str; 6] = ["pass", "secret", "token", "psk", "key", "masterauth"];

/// Returns a diff with the values that look like secrets hidden. The diff's lines must begin with `+`, `-` or a space.
pub fn secrets(diff: &str) -> String {
    let diff = URL_PASSWORD.as_ref().map_or(diff.into(), |url| url.replace_all(diff, format!("${{1}}{HIDDEN}@")));
    let lower = diff.to_ascii_lowercase();
    if !KEYWORDS.iter().any(|keyword| lower.contains(keyword)) {
        return diff.into_owned();
    }

    let mut out = String::with_capacity(diff.len());
    let (mut in_key, mut is_entry) = (false, false);
    for line in diff.split_inclusive('\n') {
        let (text, end) = line.strip_suffix('\n').map_or((line, ""), |text| (text, "\n"));
        let begins = text.contains("-----BEGIN ") && text.contains("PRIVATE KEY-----");
        let ends = text.contains("-----END ");
        in_key &= !text.starts_with("@@");
        if in_key && !ends {
            out.push_str(text.get(..1).unwrap_or_default());
            out.push_str(HIDDEN);
        } else {
            let pattern = if is_entry { &ENV_VALUE } else { &NAMED_SECRET };
            out.push_str(&hide_value(text, pattern.as_ref()));
        }

        out.push_str(end);
        in_key = (in_key || begins) && !ends;
        // Both the old and the new value follow the line with the name.
        is_entry = ENV_NAME.as_ref().is_some_and(|entry| entry.is_match(text))
            || (is_entry && ENV_VALUE.as_ref().is_some_and(|value| value.is_match(text)));
    }
    out
}

fn hide_value<'a>(line: &'a str, pattern: Option<&Regex>) -> std::borrow::Cow<'a, str> {
    let Some(pattern) = pattern else { return line.into() };
    pattern.replace(line, |found: &Captures<'_>| {
        let value = &found[2];
        let is_harmless = HARMLESS_VALUE.as_ref().is_some_and(|harmless| harmless.is_match(value));
        format!("{}{}", &found[1], if is_harmless { value } else { HIDDEN })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_hidden_by_their_names() {
        for line in [
            " psk=\"hunter2\"",
            "+DB_PASSWORD=hunter2",
            "-  password: hunter2 # the old one",
            " PrivateKey = aHVudGVyMg==",
            "+      \"api_key\": \"hunter2\",",
            " requirepass hunter2",
            "+export RESTIC_PASSWORD='hunter2'",
            " smtp.password=hunter2",
            "+- client_secret: hunter2",
            " APP_KEY=base64:hunter2",
            "+key = hunter2",
            " DATABASE_URL=postgres://app:hunter2@db/app",
            "+cache = redis://:hunter2@cache:6379",
        ] {
            let hidden = secrets(line);
            assert!(hidden.contains(HIDDEN) && !hidden.contains("hunter2") && !hidden.contains("aHV"), "{hidden}");
            assert_eq!(hidden[..1], line[..1]);
        }
    }

    #[test]
    fn what_is_no_secret_stays() {
        for line in [
            "+PasswordAuthentication no",
            "+password: yes",
            "+token_ttl = 3600",
            " token: 3600",
            "+POSTGRES_PASSWORD_FILE=/run/secrets/db",
            "+password = /etc/restic.key",
            "+MYSQL_PASSWORD=${DB_PASSWORD}",
            "+pw_secret=\u{27E6}secret:pw\u{27E7}",
            " # the password: see the safe",
            "+private_key: |",
            "+keyboard = de",
            "+  - key: node-role",
            "+url = postgres://app:${DB_PASSWORD}@db/app https://nas:8443/a@b",
            "+secret:",
            "+  secret: { name: tls }",
        ] {
            assert_eq!(secrets(line), line);
        }
    }

    #[test]
    fn the_line_that_a_secret_replaces_is_hidden() {
        let new = format!("pw={}\n", redact::token("pw"));
        let diff = format!("--- f\n+++ f\n@@ -1,2 +1 @@\n-pw=hunter2\n-hunter3\n+{new}");
        let hidden = old_secrets(diff, "pw=hunter2\nhunter3\n", &new);
        assert_eq!(hidden, format!("--- f\n+++ f\n@@ -1,2 +1 @@\n-pw=(hidden)\n-(hidden)\n+{new}"));

        let diff = format!("--- f\n+++ f\n@@ -1,2 +1 @@\n-port=1\n {new}");
        assert_eq!(old_secrets(diff.clone(), &format!("port=1\n{new}"), &new), diff, "the secret stays the same");
    }

    #[test]
    fn values_beside_their_names_and_keys_of_many_lines_are_hidden() {
        let env = " - name: DB_PASSWORD\n-  value: hunter2\n+  value: hunter3\n - name: LANG\n   value: de\n";
        assert_eq!(
            secrets(env),
            " - name: DB_PASSWORD\n-  value: (hidden)\n+  value: (hidden)\n - name: LANG\n   value: de\n"
        );
        let key = "+-----BEGIN OPENSSH PRIVATE KEY-----\n+b3Bl\n+AAAA\n+-----END OPENSSH PRIVATE KEY-----\n+rest\n";
        assert_eq!(
            secrets(key),
            "+-----BEGIN OPENSSH PRIVATE KEY-----\n+(hidden)\n+(hidden)\n+-----END OPENSSH PRIVATE KEY-----\n+rest\n"
        );
    }
}
