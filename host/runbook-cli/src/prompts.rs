//! Reads answers from the terminal. A run continues while a question is open, and the question can be abandoned.

use std::fs::File;
use std::io::{IsTerminal as _, Write as _};
use std::sync::Arc;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::runtime::Handle;
use tokio::sync::MutexGuard;

use crate::display::{LiveDisplay, Styles, safe};
use crate::{echo, signals};

/// The interval at which stdin is polled. A blocking read couldn't be abandoned.
const POLL_INTERVAL: Duration = Duration::from_millis(30);

/// Allows one open question at a time.
static TURN: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

/// True if the user can see messages and type answers.
pub(crate) fn can_ask() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}

/// Asks a question outside of a run, and blocks until it is answered. Returns `None` if stdin has ended.
pub(crate) fn ask(question: &str, with_echo: bool) -> Option<String> {
    let asking = async { Question::begin(None).await.ask(question, with_echo).await };
    tokio::task::block_in_place(|| Handle::current().block_on(asking))
}

/// Asks a yes-or-no question outside of a run.
pub(crate) fn confirm(question: &str) -> bool {
    ask(&yes_or_no(question, None), true).is_some_and(|line| is_yes(&line, None))
}

/// Formats a question with its possible answers. With `typed`, only that word means yes.
pub(crate) fn yes_or_no(question: &str, typed: Option<&str>) -> String {
    let how = match typed {
        Some(word) => format!("type {word} to continue"),
        None => "y/N".to_owned(),
    };
    let bold = Styles::BOLD;
    format!("{bold}{}{bold:#} [{}] ", safe(question), safe(&how))
}

/// True if the line is a yes to a question from [`yes_or_no`].
pub(crate) fn is_yes(line: &str, typed: Option<&str>) -> bool {
    match typed {
        Some(word) => line.trim() == word,
        None => matches!(line.trim().to_ascii_lowercase().as_str(), "y" | "yes"),
    }
}

/// Exclusive use of the terminal for a question. Dropping it before an answer abandons the question.
pub(crate) struct Question {
    live: Option<Arc<LiveDisplay>>,
    /// True while the cursor is still on the line of the question.
    is_open: bool,
    _turn: MutexGuard<'static, ()>,
}

impl Question {
    /// Waits until no other question is open, and hides the live display.
    pub(crate) async fn begin(live: Option<Arc<LiveDisplay>>) -> Self {
        signals::exit_on_signal();
        let turn = TURN.lock().await;
        if let Some(live) = &live {
            live.hide();
        }
        Self { live, is_open: false, _turn: turn }
    }

    /// Shows the text and reads a line. Returns `None` if there will be no answer.
    pub(crate) async fn ask(&mut self, text: &str, with_echo: bool) -> Option<String> {
        if !with_echo {
            echo::disable().ok()?;
        }
        self.is_open = true;
        show(text);
        let line = read_line().await;
        self.is_open = line.is_none();
        echo::restore();
        line
    }
}

impl Drop for Question {
    fn drop(&mut self) {
        echo::restore();
        if self.is_open {
            let _ = writeln!(anstream::stderr().lock());
        }
        if let Some(live) = &self.live {
            live.show_again();
        }
    }
}

/// Shows a question on the terminal, even if stderr goes to a file.
fn show(text: &str) {
    if !std::io::stderr().is_terminal()
        && let Ok(mut terminal) = File::options().write(true).open("/dev/tty")
    {
        let _ = write!(terminal, "{text}");
        return;
    }
    let _ = write!(anstream::stderr().lock(), "{text}");
}

async fn read_line() -> Option<String> {
    let mut line = Vec::new();
    while !line.ends_with(b"\n") {
        while !has_input() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let mut piece = [0_u8; 4096];
        let read = rustix::io::read(std::io::stdin(), &mut piece).ok()?;
        if read == 0 {
            break;
        }
        line.extend_from_slice(&piece[..read]);
    }
    let line = String::from_utf8(line).ok().filter(|line| !line.is_empty())?;
    Some(line.trim_end_matches(['\r', '\n']).to_owned())
}

/// True if a read would return at once, with a line or because the terminal is gone.
fn has_input() -> bool {
    let stdin = std::io::stdin();
    let mut waiting = [PollFd::new(&stdin, PollFlags::IN)];
    poll(&mut waiting, Some(&Timespec::default())).is_ok_and(|ready| ready > 0)
}
