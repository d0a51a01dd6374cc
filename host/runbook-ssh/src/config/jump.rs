//! Parses jump hosts from `ProxyJump`, and from the older form `ProxyCommand ssh -W`.

use crate::config::keywords::port;
use crate::config::words::words;

/// One jump host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JumpSpec {
    /// The alias or address.
    pub host: String,
    /// The login name.
    pub user: Option<String>,
    /// The TCP port.
    pub port: Option<u16>,
}

/// Parses "none" or "user@host:port,...". The first host is dialled first. `None` if ssh would refuse the value.
pub(super) fn parse(value: &str) -> Option<Vec<JumpSpec>> {
    if value.eq_ignore_ascii_case("none") {
        return Some(Vec::new());
    }
    value.split(',').map(spec).collect()
}

fn spec(text: &str) -> Option<JumpSpec> {
    let uri = text.strip_prefix("ssh://");
    let text = uri.map_or(text, |uri| uri.trim_suffix('/'));
    let (user, rest) = text.rsplit_once('@').map_or((None, text), |(u, r)| (Some(u.to_owned()), r));
    let (host, after) = match rest.strip_prefix('[') {
        Some(bracketed) => {
            let (host, after) = bracketed.split_once(']')?;
            (host, if after.is_empty() { None } else { Some(after.strip_prefix(':')?) })
        }
        None => rest.split_once(':').map_or((rest, None), |(host, port)| (host, Some(port))),
    };
    let port = match after {
        Some(text) => Some(port(text)?),
        None => None,
    };
    let fine = !host.is_empty() && user.as_deref() != Some("");
    fine.then(|| JumpSpec { host: host.to_owned(), user, port })
}

/// Returns the jump host of a `ProxyCommand` that amounts to `ssh -W %h:%p HOST`.
pub(super) fn of_command(command: &str) -> Option<JumpSpec> {
    let command = command.trim_end();
    let silent = command.strip_suffix("/dev/null").and_then(|c| c.trim_end().strip_suffix(" 2>"));
    let words = words(silent.unwrap_or(command)).ok()?;
    let mut words = words.iter().map(String::as_str);
    let program = words.next()?;
    let program = if program == "exec" { words.next()? } else { program };
    if program != "ssh" && !program.ends_with("/ssh") {
        return None;
    }

    let (mut forwards, mut login, mut to_port, mut host) = (false, None, None, None);
    while let Some(word) = words.next() {
        let Some(letters) = word.strip_prefix('-').filter(|letters| !letters.is_empty()) else {
            if host.replace(word).is_some() {
                return None; // A second word is a command to run on the jump host.
            }
            continue;
        };
        let quiet = letters.trim_start_matches(['q', 'T', 'x', 'a', 'k', 'n']);
        let Some(option) = quiet.chars().next() else { continue };
        let value = match &quiet[option.len_utf8()..] {
            "" => words.next()?,
            attached => attached,
        };
        match option {
            'W' => forwards = matches!(value, "%h:%p" | "[%h]:%p"),
            'l' => login = Some(value.to_owned()),
            'p' => to_port = Some(port(value)?),
            _ => return None,
        }
    }

    let host = host.filter(|_| forwards)?;
    let (user, host) = host.rsplit_once('@').map_or((None, host), |(user, host)| (Some(user.to_owned()), host));
    let plain = !host.is_empty() && !host.contains([':', '/', '$', '`', ';', '|', '&', '>', '<', '*', '?']);
    plain.then(|| JumpSpec { host: host.to_owned(), user: user.or(login), port: to_port })
}
