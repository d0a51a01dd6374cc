//! Sends a notification to the operator, by an HTTP POST or on the standard input of a command.

use std::process::Stdio;
use std::time::Duration;

use runbook_packs::https;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use tokio::time::timeout;

use crate::error::ControllerError;

/// The time limit of a notification command. A systemd timer whose command hangs would never fire again.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

/// True if the destination is an HTTP address and not a command.
pub(crate) fn is_address(to: &str) -> bool {
    let scheme = to.split_once("://").map(|(scheme, _)| scheme.to_ascii_lowercase());
    matches!(scheme.as_deref(), Some("http" | "https")) && !to.contains(char::is_whitespace)
}

/// Sends a message to an address or a command.
pub async fn send(to: &str, message: String) -> Result<(), ControllerError> {
    let sent = match is_address(to) {
        true => https::post(to, message).await.map_err(|why| DeliveryError::Http(why.to_string())),
        false => pipe(to, &message).await,
    };
    sent.map_err(|why| {
        let to = if is_address(to) { without_password(to) } else { to.to_owned() };
        ControllerError::usage(format!("the message wasn't delivered: `{to}` {why}"))
    })
}

/// Removes the user name and password from an address, so that it can be logged.
fn without_password(address: &str) -> String {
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
    use super::{is_address, without_password};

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
    fn an_address_is_no_command() {
        for to in ["https://ntfy.sh/home", "HTTP://10.0.0.2:8080/x", "https://ann:pw@ntfy.lan/home"] {
            assert!(is_address(to), "{to}");
        }
        for to in ["curl -d @- https://ntfy.sh/home", "mail ann@example.org", "/usr/bin/tell://x", "http://a b"] {
            assert!(!is_address(to), "{to}");
        }
    }
}
