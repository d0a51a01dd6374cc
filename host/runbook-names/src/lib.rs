//! Resolves host names to addresses.
//!
//! A program that is linked against musl only knows `/etc/hosts` and DNS. So it falls back to the system's `getent`,
//! which knows the other configured sources, such as mDNS for `nas.local`. A resolver crate wouldn't help, since it
//! can't load the system's NSS modules either.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;
use std::vec::IntoIter;

use futures::future::BoxFuture;
use hyper_util::client::legacy::connect::dns::Name;
use tower::Service;

use runbook_features as _;

/// The last answer for each name and port.
static ANSWERS: Mutex<BTreeMap<(String, u16), Vec<SocketAddr>>> = Mutex::new(BTreeMap::new());

/// The time for a new answer, if there is an earlier one.
const PATIENCE: Duration = Duration::from_secs(2);

/// Returns the addresses of a host name, or parses a literal address.
///
/// If a name no longer resolves, its last answer holds: a run that stops the DNS server must be able to start it again.
///
/// # Errors
///
/// Fails if the name can't be resolved.
pub async fn lookup(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    or_last_answer(host, port, resolve(host, port)).await
}

async fn or_last_answer(
    host: &str,
    port: u16,
    asked: impl Future<Output = io::Result<Vec<SocketAddr>>>,
) -> io::Result<Vec<SocketAddr>> {
    let (key, answers) = ((host.to_owned(), port), || ANSWERS.lock().unwrap_or_else(PoisonError::into_inner));
    let last = answers().get(&key).cloned();
    let found = match last {
        Some(last) => tokio::time::timeout(PATIENCE, asked).await.ok().and_then(Result::ok).unwrap_or(last),
        None => asked.await?,
    };
    answers().insert(key, found.clone());
    Ok(found)
}

async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let found = tokio::net::lookup_host((host, port)).await.map(Vec::from_iter);
    if !cfg!(target_env = "musl") || found.as_ref().is_ok_and(|found| !found.is_empty()) {
        return found;
    }
    match getent(host, port).await {
        Ok(known) if !known.is_empty() => Ok(known),
        _ => found,
    }
}

/// Resolves a name with the system's own libraries.
async fn getent(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if host.starts_with('-') {
        return Ok(Vec::new());
    }
    let output = tokio::process::Command::new("getent").args(["ahosts", host]).kill_on_drop(true).output().await?;
    Ok(addresses(&String::from_utf8_lossy(&output.stdout)).into_iter().map(|ip| (ip, port).into()).collect())
}

/// Parses the output of `getent ahosts`, which repeats each address for every socket type.
fn addresses(text: &str) -> Vec<IpAddr> {
    let mut found: Vec<IpAddr> = Vec::new();
    for ip in text.lines().filter_map(|line| line.split_whitespace().next()?.parse().ok()) {
        if !found.contains(&ip) {
            found.push(ip);
        }
    }
    found
}

/// Adapts [`lookup`] for hyper's connectors.
#[derive(Debug, Clone, Copy, Default)]
pub struct Resolver;

impl Service<Name> for Resolver {
    type Response = IntoIter<SocketAddr>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: Name) -> Self::Future {
        Box::pin(async move { Ok(lookup(name.as_str(), 0).await?.into_iter()) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_last_answer_holds_while_the_dns_server_is_down() {
        let at = |last: u8| vec![SocketAddr::from(([127, 0, 0, last], 22))];
        let down = || async { Err(io::Error::other("no server")) };
        assert!(or_last_answer("nas", 22, down()).await.is_err());
        for last in [2, 3] {
            assert_eq!(or_last_answer("nas", 22, async { Ok(at(last)) }).await.ok(), Some(at(last)));
            assert_eq!(or_last_answer("nas", 22, down()).await.ok(), Some(at(last)));
        }
        assert_eq!(or_last_answer("nas", 22, std::future::pending()).await.ok(), Some(at(3)));
    }

    #[tokio::test]
    async fn the_system_is_asked() {
        let found = getent("localhost", 22).await.expect("getent is there");
        assert!(found.iter().any(|address| address.ip().is_loopback() && address.port() == 22), "{found:?}");
        assert_eq!(getent("--help", 22).await.expect("nothing is run"), []);
        assert!(lookup("127.0.0.1", 22).await.is_ok_and(|found| found == [([127, 0, 0, 1], 22).into()]));
    }

    #[test]
    fn each_address_counts_once() {
        let text = "192.0.2.5       STREAM nas.local\n192.0.2.5       DGRAM\nfe80::1%eth0 STREAM\n2001:db8::5 RAW\n";
        assert_eq!(addresses(text).iter().map(ToString::to_string).collect::<Vec<_>>(), ["192.0.2.5", "2001:db8::5"]);
    }
}
