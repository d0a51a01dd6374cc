//! Handles the signals that ask the program to end: Ctrl-C, `kill`, and a closed terminal.

use std::sync::Once;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use runbook_controller::frontend::Interrupts;
use runbook_model::exit_code;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::display::hint;
use crate::echo;

/// True once a run or rehearsal handles the signals, because it has to clean up before the program exits.
static IS_TAKEN: AtomicBool = AtomicBool::new(false);

/// Takes over the signals. From now on they no longer end the program, even before the caller waits for them.
fn take() -> Option<[Signal; 3]> {
    let signals = all();
    IS_TAKEN.store(true, Ordering::Relaxed);
    signals
}

/// The time for which cancelling waits until its message is printed.
const PRINT_TIMEOUT: Duration = Duration::from_millis(200);

/// Passes the signals on to the controller.
pub(crate) struct Signals;

#[async_trait]
impl Interrupts for Signals {
    fn forward_to(&self, cancel: CancellationToken) -> JoinHandle<()> {
        tokio::spawn(listen(take(), cancel))
    }

    async fn wait(&self) {
        match take() {
            Some(mut signals) => any(&mut signals).await,
            None => std::future::pending().await,
        }
    }
}

/// Cancels the run on the first signal, which ends its calls and closes its journal. A second signal exits the process,
/// unless it is a hangup: a closed terminal sends two, one from the shell and one from the kernel.
async fn listen(signals: Option<[Signal; 3]>, cancel: CancellationToken) {
    let Some([mut interrupt, mut terminate, mut hangup]) = signals else { return };
    loop {
        let is_hangup = tokio::select! {
            _ = interrupt.recv() => false,
            _ = terminate.recv() => false,
            _ = hangup.recv() => true,
        };
        if !cancel.is_cancelled() {
            // Printing can block on a pager for a long time, and that must not delay the cancellation.
            let printed = tokio::task::spawn_blocking(|| {
                hint(
                    "cancelling: stopping what is running; Ctrl-C again exits at once, and the run can still be \
                     resumed",
                );
            });
            let _ = tokio::time::timeout(PRINT_TIMEOUT, printed).await;
            cancel.cancel();
        } else if !is_hangup {
            echo::restore();
            std::process::exit(i32::from(exit_code::CANCELLED));
        }
    }
}

/// Makes a signal during a question restore the terminal and exit as cancelled, unless a run has taken the signals.
pub(crate) fn exit_on_signal() {
    static LISTENING: Once = Once::new();
    LISTENING.call_once(|| {
        let Some(mut signals) = all() else { return };
        tokio::spawn(async move {
            any(&mut signals).await;
            if !IS_TAKEN.load(Ordering::Relaxed) {
                echo::restore();
                // The question's line is ended without stderr's lock, which the asking thread may hold.
                let _ = rustix::io::write(std::io::stderr(), b"\n");
                std::process::exit(i32::from(exit_code::CANCELLED));
            }
        });
    });
}

fn all() -> Option<[Signal; 3]> {
    match [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()].map(signal) {
        [Ok(interrupt), Ok(terminate), Ok(hangup)] => Some([interrupt, terminate, hangup]),
        _ => None,
    }
}

async fn any([interrupt, terminate, hangup]: &mut [Signal; 3]) {
    tokio::select! {
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
        _ = hangup.recv() => {}
    }
}
