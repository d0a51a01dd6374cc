//! Network checks that run on a machine, with whatever tools it has. Nothing is installed there.
//!
//! - HTTP uses the first of curl, python3, openssl, bash, nc and wget that can make the request.
//! - TCP uses bash, python3 or nc.
//! - DNS uses getent to see what the machine itself sees. Otherwise bash, python3 or nc sends a query that is built
//!   here.
//!
//! HTTP headers and bodies are passed on standard input, never as arguments.

pub(crate) mod dns;
pub(crate) mod http;
pub(crate) mod resolve;
pub(crate) mod tcp;

use std::sync::Arc;

use runbook_model::call::CallError;
use runbook_traits::backend::CallContext;

use crate::machine::{Machine, RunAs};
use crate::protocol::item::JobItem;
use crate::shell::pool::Lane;

/// The names of the network tools that a machine has, separated by spaces.
#[derive(Debug, Clone, Default)]
pub(crate) struct NetworkTools(String);

impl NetworkTools {
    fn has(&self, tool: &str) -> bool {
        self.0.split(' ').any(|name| name == tool)
    }
}

const TOOLS: &str = r#"for t in curl wget bash python3 nc openssl getent timeout; do
if command -v $t >/dev/null 2>&1; then printf '%s ' $t; fi
done
"#;

async fn tools(machine: &Arc<Machine>, ctx: &CallContext) -> Result<NetworkTools, CallError> {
    let connection = machine.connection(ctx).await?;
    connection.tools.get_or_try_init(|| find_tools(machine, ctx)).await.cloned().map(NetworkTools)
}

async fn find_tools(machine: &Arc<Machine>, ctx: &CallContext) -> Result<String, CallError> {
    let item = || JobItem::script("looking for tools", TOOLS, Vec::new());
    Ok(String::from_utf8_lossy(&machine.script(RunAs::Login, Lane::Read, item, ctx, &[]).await?).into_owned())
}

/// Parses "host", "host:port", "[v6]:port", or a bare IPv6 address.
fn host_and_port(text: &str, default: u16) -> Option<(String, u16)> {
    let (host, port) = if let Some(rest) = text.strip_prefix('[') {
        let (host, rest) = rest.split_once(']')?;
        (host, rest.strip_prefix(':'))
    } else if text.matches(':').count() > 1 {
        (text, None)
    } else {
        text.split_once(':').map_or((text, None), |(host, port)| (host, Some(port)))
    };
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_' | ':' | '%');
    if host.is_empty() || host.starts_with('-') || !host.chars().all(plain) {
        return None;
    }
    let port = port.map_or(Some(default), |port| port.parse().ok().filter(|port| *port > 0))?;
    Some((host.to_owned(), port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_taken_apart() {
        let of = |text| host_and_port(text, 53);
        assert_eq!(of("1.2.3.4:5353"), Some(("1.2.3.4".to_owned(), 5353)));
        assert_eq!(of("[::1]:54"), Some(("::1".to_owned(), 54)));
        assert_eq!(of("fe80::1"), Some(("fe80::1".to_owned(), 53)));
        assert_eq!(of("$(reboot)"), None);
        assert_eq!(of("-x"), None);
        assert_eq!(of("a:0"), None);
    }
}
