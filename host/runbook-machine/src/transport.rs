//! The trait for a connection on which processes can be started. `runbook-ssh` implements it for SSH, and [`local`] for
//! the controller.

pub mod local;

use async_trait::async_trait;
use runbook_model::call::CallError;
use tokio::sync::mpsc;

/// A connection to a machine, on which processes can be started.
#[async_trait]
pub trait Transport: Send + Sync {
    /// Starts `command_line` with the login user's `sh -c`, as sshd does, without a terminal.
    ///
    /// # Errors
    ///
    /// `unreachable` if nothing was started. It is then safe to retry.
    async fn start(&self, command_line: &str) -> Result<Process, CallError>;

    /// True if the connection is known to be dead.
    fn is_closed(&self) -> bool;

    /// Returns the fingerprint ("SHA256:...") of the machine's host key. `None` if the transport has no host keys.
    fn host_key(&self) -> Option<String> {
        None
    }

    /// Returns the address that answered. `None` if the transport has no addresses.
    fn address(&self) -> Option<&str> {
        None
    }

    /// Closes the connection. Its processes may keep running, so the caller has to end them.
    async fn close(&self);
}

/// A process on a machine. It waits while its output isn't taken, and delays no other process.
pub struct Process {
    /// The standard input, which is closed when this is dropped. Sending waits while the other side is slow.
    pub stdin: mpsc::Sender<Vec<u8>>,
    /// The output. It ends with [`Output::Exit`], or without an exit if the connection was lost.
    pub output: mpsc::Receiver<Output>,
}

/// An event in the output of a process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    /// Bytes of standard output.
    Stdout(Vec<u8>),
    /// Bytes of standard error.
    Stderr(Vec<u8>),
    /// The process has ended. No further output follows.
    Exit(runbook_model::call::Exit),
}

/// The maximum number of bytes in one chunk of output. One SSH packet carries the same amount.
pub const OUTPUT_CHUNK: usize = 32 << 10;

/// The capacity of a process's output queue, in chunks.
const OUTPUT_QUEUE: usize = 32;

/// The capacity of a process's input queue, in chunks.
const INPUT_QUEUE: usize = 8;

/// The number of input bytes after which a transport gets a chance to send them. russh encrypts all waiting input into
/// one buffer that never shrinks, so input is passed on in small chunks.
pub const INPUT_BURST: usize = 4 << 10;

/// Creates the queues of a new process, and returns the caller's ends and the transport's ends.
pub fn process_queues() -> (Process, ProcessEnds) {
    let (stdin, input) = mpsc::channel(INPUT_QUEUE);
    let (out, output) = mpsc::channel(OUTPUT_QUEUE);
    (Process { stdin, output }, ProcessEnds { input, out })
}

/// The transport's ends of the queues of a [`Process`].
pub struct ProcessEnds {
    /// Receives the bytes for the standard input of the process.
    pub input: mpsc::Receiver<Vec<u8>>,
    /// Takes the output and the exit of the process.
    pub out: mpsc::Sender<Output>,
}
