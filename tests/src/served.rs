//! A running `runbook serve`, and plain requests to it.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};

use crate::env::TestEnv;

/// A server on a free port of loopback. Dropping it kills only the server's own process.
pub struct Served {
    /// The link that it has printed.
    pub link: String,
    child: Child,
}

impl Served {
    /// Starts a server for the working directory.
    ///
    /// # Panics
    ///
    /// When it prints no link.
    pub fn start(env: &TestEnv, more: &[&str]) -> Self {
        let listen: &[&str] = if more.contains(&"--listen") { &[] } else { &["--listen", "127.0.0.1:0"] };
        Self::of_command(env.command(&[&["serve"], listen, more].concat()))
    }

    /// Starts a command that serves.
    ///
    /// # Panics
    ///
    /// When it prints no link.
    pub fn of_command(mut command: Command) -> Self {
        let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().expect("it starts");
        let mut link = String::new();
        BufReader::new(child.stdout.take().expect("it is piped")).read_line(&mut link).expect("it is text");
        assert!(link.contains("/?token="), "no link: {link}");
        Self { link: link.trim().to_owned(), child }
    }

    /// Returns the id of the command's process.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns the link without its path.
    pub fn origin(&self) -> &str {
        self.link.split("/?").next().unwrap_or_default()
    }

    /// Returns the link's host and port.
    pub fn host(&self) -> &str {
        self.origin().rsplit('/').next().unwrap_or_default()
    }
}

impl Drop for Served {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// Sends one request with exactly these headers. Returns the status code, or 0 without an answer, and all the text.
///
/// # Panics
///
/// When nobody listens at the address.
pub fn request(address: &str, line: &str, headers: &[(&str, &str)], body: &str) -> (u16, String) {
    let headers: String = headers.iter().flat_map(|(name, value)| [name, ": ", value, "\r\n"]).collect();
    let text = format!("{line} HTTP/1.1\r\n{headers}Content-Length: {}\r\nConnection: close\r\n\r\n{body}", body.len());
    let (mut stream, mut answer) = (TcpStream::connect(address).expect("it listens"), Vec::new());
    // The server may close the connection before it has read everything.
    drop((stream.write_all(text.as_bytes()), stream.read_to_end(&mut answer)));
    let answer = String::from_utf8_lossy(&answer).into_owned();
    (answer.split(' ').nth(1).and_then(|code| code.parse().ok()).unwrap_or_default(), answer)
}
