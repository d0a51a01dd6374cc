//! Waits for the compiler, reports its progress, and gives up on a component that never finishes compiling.

use std::pin::pin;
use std::time::Duration;

use runbook_model::words;
use runbook_traits::plugin::PluginError;
use tokio::time::{Instant, timeout_at};

/// The default timeout for compiling a third-party plugin. The largest interpreter takes a hundredth of it on a desktop
/// computer. The compiler can't be stopped, and runs on until the process ends.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// The user is told about a compilation that takes longer than this.
const FIRST_NOTICE: Duration = Duration::from_secs(1);

/// The time between later notices.
const NOTICE_INTERVAL: Duration = Duration::from_secs(30);

/// The schedule of notices and the timeout for one compilation.
pub(super) struct CompileWait {
    notify: Option<fn(&str, Duration)>,
    first_notice: Duration,
    interval: Duration,
    timeout: Duration,
}

impl CompileWait {
    pub(super) fn new(notify: Option<fn(&str, Duration)>, timeout: Option<Duration>) -> Self {
        let timeout = timeout.unwrap_or(DEFAULT_TIMEOUT);
        Self { notify, first_notice: FIRST_NOTICE, interval: NOTICE_INTERVAL, timeout }
    }

    /// Returns the result of `work`, which compiles the plugin `name`. The timeout applies only if `is_limited`.
    pub(super) async fn finish<T>(
        &self,
        name: &str,
        is_limited: bool,
        work: impl Future<Output = T>,
    ) -> Result<T, PluginError> {
        let (start, mut work) = (Instant::now(), pin!(work));
        let limit = if is_limited { self.timeout } else { Duration::MAX };
        let mut elapsed = Duration::ZERO;
        loop {
            let notice_at = elapsed.max(self.first_notice);
            if let Ok(done) = timeout_at(start + notice_at.min(limit), &mut work).await {
                return Ok(done);
            }
            if notice_at >= limit {
                return Err(PluginError::Limit {
                    limit: format!(
                        "compiling it took longer than {}; on a slow or busy computer, allow more time with \
                         RUNBOOK_PLUGIN_COMPILE_TIMEOUT, such as 2h",
                        words::elapsed(u64::try_from(limit.as_millis()).unwrap_or(u64::MAX))
                    ),
                });
            }
            if let Some(notify) = self.notify {
                notify(name, elapsed);
            }
            elapsed += self.interval;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    thread_local! {
        static NOTICES: RefCell<Vec<(String, u128)>> = const { RefCell::new(Vec::new()) };
    }

    fn quick_wait() -> CompileWait {
        CompileWait {
            notify: Some(|name, time| NOTICES.with_borrow_mut(|all| all.push((name.to_owned(), time.as_millis())))),
            first_notice: Duration::from_millis(1),
            interval: Duration::from_millis(20),
            timeout: Duration::from_millis(50),
        }
    }

    #[tokio::test]
    async fn an_endless_compilation_is_reported_and_then_stopped() {
        let error = quick_wait().finish("smart", true, std::future::pending::<()>()).await.expect_err("it is stopped");
        assert_eq!(NOTICES.take(), [0, 20, 40].map(|millis| ("smart".to_owned(), millis)));
        let message = error.to_string();
        assert!(message.contains("took longer than 0.") && message.contains("COMPILE_TIMEOUT"), "{message}");
        assert!(!message.contains("does not fit"), "{message}");
    }

    #[tokio::test]
    async fn a_standard_plugin_may_take_any_time() {
        let slow = tokio::time::sleep(Duration::from_millis(100));
        assert!(quick_wait().finish("core", false, slow).await.is_ok());
    }

    #[tokio::test]
    async fn a_fast_compilation_is_not_reported() {
        assert_eq!(quick_wait().finish("smart", true, async { 7 }).await.ok(), Some(7));
        assert_eq!(NOTICES.take(), []);
    }
}
