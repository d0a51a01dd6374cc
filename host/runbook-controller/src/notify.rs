//! Sends a notification to the operator, by an HTTP POST or on the standard input of a command.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use runbook_packs::https;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use tokio::time::timeout;

use crate::error::ControllerError;
use crate::files;

/// The time limit of a notification command. A systemd timer whose command hangs would never fire again.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

/// True if the destination is an HTTP address and not a command.
pub(crate) fn is_address(to: &str) -> bool {
    let scheme = to.split_once("://").map(|(scheme, _)| scheme.to_ascii_lowercase());
    matches!(scheme.as_deref(), Some("http" | "https")) && !to.contains(char::is_whitespace)
}

/// The largest message that ntfy delivers as text, in bytes.
const MAX_MESSAGE: usize = 4095;

/// A message for the operator.
pub struct Message {
    /// The title for ntfy, in ASCII.
    pub title: String,
    /// True if something has failed, so that a phone should ring.
    pub is_urgent: bool,
    /// The text. Its last line says how to see more, and stays if the rest has to be cut.
    pub text: String,
}

/// Returns a destination. `@FILE` stands for the one in that file, which keeps it out of units and process lists.
pub(crate) fn destination(to: &str) -> Result<String, ControllerError> {
    let Some(file) = to.strip_prefix('@') else { return Ok(to.to_owned()) };
    match files::read_text(Path::new(file)) {
        Ok(text) if text.trim().is_empty() => Err(ControllerError::usage(format!("{file} is empty"))),
        Ok(text) => Ok(text.trim().to_owned()),
        Err(error) => Err(ControllerError::usage(format!("{file}: {error}"))),
    }
}

/// True if an address has a password or a token in it.
pub(crate) fn has_credential(to: &str) -> bool {
    is_address(to) && (without_password(to) != to || to.contains('?'))
}

/// Sends a message to an address or a command.
pub async fn send(to: &str, message: Message) -> Result<(), ControllerError> {
    let to = &destination(to)?;
    let sent = if is_address(to) {
        let (priority, tag) = if message.is_urgent { ("high", "rotating_light") } else { ("default", "mag") };
        let headers = [("Title", message.title.as_str()), ("Priority", priority), ("Tags", tag)];
        https::send(to, &headers, Some(shorten(&message.text, MAX_MESSAGE))).await.map_err(DeliveryError::Http)
    } else {
        pipe(to, &message.text).await
    };
    sent.map_err(|why| {
        let to = if is_address(to) { without_password(to.split('?').next().unwrap_or(to)) } else { to.to_owned() };
        ControllerError::usage(format!("the message wasn't delivered: `{to}` {why}"))
    })
}

/// Cuts a text to `limit` bytes, and keeps its last line.
pub(crate) fn shorten(text: &str, limit: usize) -> String {
    const MARK: &str = "\n(shortened)\n";
    if text.len() <= limit {
        return text.to_owned();
    }
    let (body, last) = text.trim_end().rsplit_once('\n').unwrap_or((text, ""));
    let last = &last[..last.floor_char_boundary(limit / 4)];
    let start = &body[..body.floor_char_boundary(limit - last.len() - MARK.len())];
    // Whole lines are kept, unless that would waste most of the room.
    let lines = start.rsplit_once('\n').map(|(lines, _)| lines).filter(|lines| lines.len() > start.len() / 2);
    format!("{}{MARK}{last}", lines.unwrap_or(start))
}

/// Removes the user name and password from an address, so that it can be logged.
pub(crate) fn without_password(address: &str) -> String {
    let Some((scheme, rest)) = address.split_once("://") else { return address.to_owned() };
    let host = rest.find(['/', '?', '#']).unwrap_or(rest.len());
    let start = rest[..host].rfind('@').map_or(0, |at| at + 1);
    format!("{scheme}://{}", &rest[start..])
}

/// The reason why a message wasn't delivered. Its text follows the destination in a sentence.
#[derive(Debug, thiserror::Error)]
enum DeliveryError {
    #[error("{0}")]
    Http(String),
    #[error("didn't start: {0}")]
    Spawn(std::io::Error),
    #[error("didn't end within {} s", COMMAND_TIMEOUT.as_secs())]
    TimedOut,
    #[error(transparent)]
    Wait(std::io::Error),
    #[error("ended with {0}")]
    Exit(std::process::ExitStatus),
}

async fn pipe(command: &str, message: &str) -> Result<(), DeliveryError> {
    let child = Command::new("sh").args(["-c", command]).stdin(Stdio::piped()).kill_on_drop(true).spawn();
    let mut child = child.map_err(DeliveryError::Spawn)?;
    let input = child.stdin.take();
    let ended = async {
        if let Some(mut input) = input {
            // A command that doesn't read its input is judged by its exit code alone.
            let _ = input.write_all(message.as_bytes()).await;
        }
        child.wait().await
    };
    match timeout(COMMAND_TIMEOUT, ended).await {
        Err(_) => Err(DeliveryError::TimedOut),
        Ok(Err(error)) => Err(DeliveryError::Wait(error)),
        Ok(Ok(status)) if status.success() => Ok(()),
        Ok(Ok(status)) => Err(DeliveryError::Exit(status)),
    }
}

#[cfg(test)]
mod tests {
    use super::{is_address, shorten, without_password};

    #[test]
    fn no_password_stands_in_a_message() {
        for (address, shown) in [
            ("https://ann:p@w@ntfy.lan/home", "https://ntfy.lan/home"),
            ("http://ntfy.lan?to=ann@home.lan", "http://ntfy.lan?to=ann@home.lan"),
        ] {
            assert_eq!(without_password(address), shown);
        }
    }

    #[test]
    fn a_long_message_keeps_its_start_and_its_advice() {
        for line in ["ü".repeat(7), "ü".repeat(7000)] {
            let short = shorten(&format!("home: failed\n{}see more\n", format!("{line}\n").repeat(900)), 4095);
            assert!((2000..=4095).contains(&short.len()), "{}", short.len());
            assert!(short.starts_with("home: failed\nü") && short.ends_with("ü\n(shortened)\nsee more"), "{short}");
        }
        assert_eq!(shorten("a\nb\n", 4095), "a\nb\n");
    }

    #[test]
    fn an_address_is_no_command() {
        for to in ["https://ntfy.sh/home", "HTTP://10.0.0.2:8080/x", "https://ann:pw@ntfy.lan/home"] {
            assert!(is_address(to), "{to}");
        }
        for to in ["curl -d @- https://ntfy.sh/home", "mail ann@example.org", "/usr/bin/tell://x", "http://a b"] {
            assert!(!is_address(to), "{to}");
        }
    }
}
