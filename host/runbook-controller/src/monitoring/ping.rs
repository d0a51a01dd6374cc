//! Pings in the conventions of healthchecks and of Uptime Kuma.

use std::time::Duration;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use runbook_packs::https;

use crate::error::ControllerError;
use crate::notify;

/// The number of bytes of a body that healthchecks keeps by default.
const MAX_BODY: usize = 10_000;

/// The number of characters of a message for Uptime Kuma, which takes it in the address.
const MAX_KUMA_MESSAGE: usize = 250;

/// The pause before the second attempt at the ping of an end.
const PAUSE: Duration = Duration::from_secs(2);

/// The event that a ping reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Signal {
    Start,
    Success { duration_ms: Option<u64> },
    Failure,
}

/// The address of a check. Whoever knows it can report a success, so messages don't show it.
pub(super) struct Ping {
    base: String,
    /// The parameters that the user gave, such as `create=1`.
    query: Vec<String>,
}

impl Ping {
    pub(super) fn new(to: &str) -> Result<Self, ControllerError> {
        let address = notify::destination(to)?;
        if !notify::is_address(&address) {
            return Err(ControllerError::usage("--ping takes an address that begins with http:// or https://")
                .hint("healthchecks and Uptime Kuma show it on the page of a check"));
        }
        let (base, query) = address.split_once('?').unwrap_or((&address, ""));
        // Uptime Kuma shows its address with `status=up`, which would turn a failure into a success.
        let is_ours =
            |pair: &&str| ["", "status", "msg", "ping", "rid"].contains(&pair.split('=').next().unwrap_or(""));
        let query = query.split('&').filter(|pair| !is_ours(pair)).map(str::to_owned).collect();
        Ok(Self { base: base.trim_end_matches('/').to_owned(), query })
    }

    /// Returns the address and body of a request, or `None` if the service has no such signal.
    fn request(&self, signal: Signal, id: &str, text: &str) -> Option<(String, Option<String>)> {
        let mut query = self.query.clone();
        if !self.base.contains("/api/push/") {
            let end = match signal {
                Signal::Start => "/start",
                Signal::Success { .. } => "",
                Signal::Failure => "/fail",
            };
            query.push(format!("rid={id}"));
            return Some((format!("{}{end}?{}", self.base, query.join("&")), Some(notify::shorten(text, MAX_BODY))));
        }

        let (status, duration_ms) = match signal {
            // Uptime Kuma would take it for a success.
            Signal::Start => return None,
            Signal::Success { duration_ms } => ("up", duration_ms),
            Signal::Failure => ("down", None),
        };
        let message: String = text.trim().replace('\n', "; ").chars().take(MAX_KUMA_MESSAGE).collect();
        query.extend([format!("status={status}"), format!("msg={}", utf8_percent_encode(&message, NON_ALPHANUMERIC))]);
        query.extend(duration_ms.map(|duration| format!("ping={duration}")));
        Some((format!("{}?{}", self.base, query.join("&")), None))
    }

    pub(super) async fn send(&self, signal: Signal, id: &str, text: &str) -> Result<(), ControllerError> {
        let Some((address, body)) = self.request(signal, id, text) else { return Ok(()) };
        let mut sent = https::send(&address, &[], body.clone()).await;
        if sent.is_err() && signal != Signal::Start {
            tokio::time::sleep(PAUSE).await;
            sent = https::send(&address, &[], body).await;
        }
        sent.map_err(|why| ControllerError::usage(format!("the ping wasn't delivered: its server {why}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(to: &str) -> [Option<String>; 3] {
        let ping = Ping::new(to).expect("an address");
        let signals = [Signal::Start, Signal::Success { duration_ms: Some(7) }, Signal::Failure];
        signals.map(|signal| Some(ping.request(signal, "ID", "a&b\nc")?.0))
    }

    #[test]
    fn each_service_gets_its_own_words() {
        assert_eq!(
            addresses("https://hc.lan/ping/key/nas/?create=1"),
            ["/start", "", "/fail"].map(|end| Some(format!("https://hc.lan/ping/key/nas{end}?create=1&rid=ID")))
        );
        let kuma = |query: &str| Some(format!("http://kuma.lan/api/push/t0k?{query}"));
        assert_eq!(
            addresses("http://kuma.lan/api/push/t0k?status=up&msg=OK&ping="),
            [None, kuma("status=up&msg=a%26b%3B%20c&ping=7"), kuma("status=down&msg=a%26b%3B%20c")]
        );
        assert!(Ping::new("hc.lan/ping/key").is_err());
    }
}
