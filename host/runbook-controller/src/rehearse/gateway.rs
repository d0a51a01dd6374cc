//! The only way out of a rehearsal's network: a small HTTP server with the real backup, and a proxy for registries.
//!
//! It runs in the outer process, on a socket in the rehearsal's folder. The inner process relays a port to it.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio::task::JoinHandle;

use super::backup::RealBackup;
use crate::error::ControllerError;

/// The port on the controller's address in the machines' network.
pub(super) const PORT: u16 = 3128;

const SOCKET: &str = "gateway";

/// The largest head of a request, in bytes.
const MAX_HEAD: usize = 16 << 10;

/// The running server. It stops when this is dropped.
pub(super) struct Gateway(JoinHandle<()>);

impl Drop for Gateway {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Gateway {
    /// Starts the server, unless it has nothing to offer.
    pub(super) fn start(
        folder: &Path,
        backup: Option<RealBackup>,
        is_proxy: bool,
    ) -> Result<Option<Self>, ControllerError> {
        if backup.is_none() && !is_proxy {
            return Ok(None);
        }
        let listener = UnixListener::bind(folder.join(SOCKET)).map_err(ControllerError::internal)?;
        let backup = Arc::new(backup);
        Ok(Some(Self(tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let backup = Arc::clone(&backup);
                // The client notices a broken connection, and reports it.
                tokio::spawn(async move { answer(stream, backup.as_ref().as_ref(), is_proxy).await });
            }
        }))))
    }
}

/// In the inner process, passes the machines' connections on to the server, if there is one.
pub(super) async fn relay(folder: &Path, address: &str) -> Result<(), ControllerError> {
    let socket = folder.join(SOCKET);
    if !socket.exists() {
        return Ok(());
    }
    let listener = TcpListener::bind((address, PORT)).await.map_err(ControllerError::internal)?;
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let socket = socket.clone();
            tokio::spawn(async move { copy_bidirectional(&mut client, &mut UnixStream::connect(socket).await?).await });
        }
    });
    Ok(())
}

/// Writes the head of a response. Each connection carries one request.
pub(super) async fn respond(stream: &mut UnixStream, status: &str, headers: &str, length: u64) -> io::Result<()> {
    let head = format!("HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {length}\r\n{headers}\r\n");
    stream.write_all(head.as_bytes()).await
}

async fn answer(mut stream: UnixStream, backup: Option<&RealBackup>, is_proxy: bool) -> io::Result<()> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") && head.len() < MAX_HEAD {
        head.push(stream.read_u8().await?);
    }
    let mut headers = [httparse::EMPTY_HEADER; 64];
    let mut request = httparse::Request::new(&mut headers);
    if !request.parse(&head).is_ok_and(|status| status.is_complete()) {
        return respond(&mut stream, "400 Bad Request", "", 0).await;
    }
    let range = request.headers.iter().find(|header| header.name.eq_ignore_ascii_case("range"));
    let range = range.map(|header| String::from_utf8_lossy(header.value));
    match (request.method.unwrap_or_default(), request.path.unwrap_or_default(), backup) {
        ("CONNECT", target, _) if is_proxy => tunnel(stream, target, is_public_https).await,
        ("GET", path, Some(backup)) => backup.answer(&mut stream, path, range.as_deref(), true).await,
        ("HEAD", path, Some(backup)) => backup.answer(&mut stream, path, None, false).await,
        _ => respond(&mut stream, "403 Forbidden", "", 0).await,
    }
}

async fn tunnel(mut stream: UnixStream, target: &str, is_allowed: fn(&SocketAddr) -> bool) -> io::Result<()> {
    let addresses: Vec<SocketAddr> = tokio::net::lookup_host(target).await.into_iter().flatten().collect();
    let allowed: Vec<SocketAddr> = addresses.iter().copied().filter(is_allowed).collect();
    if allowed.is_empty() && !addresses.is_empty() {
        return respond(&mut stream, "403 A rehearsal only reaches public registries", "", 0).await;
    }
    let Ok(mut server) = TcpStream::connect(allowed.as_slice()).await else {
        return respond(&mut stream, "502 The registry can't be reached", "", 0).await;
    };
    stream.write_all(b"HTTP/1.1 200 Connected\r\n\r\n").await?;
    copy_bidirectional(&mut stream, &mut server).await.map(drop)
}

/// True for port 443 of a public IPv4 address. A home's own machines may have public IPv6 addresses.
fn is_public_https(address: &SocketAddr) -> bool {
    let IpAddr::V4(ip) = address.ip() else { return false };
    let is_special = matches!(ip.octets(), [0 | 224.., ..] | [100, 64..=127, ..] | [198, 18 | 19, ..]);
    address.port() == 443 && !(ip.is_private() || ip.is_loopback() || ip.is_link_local() || is_special)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_public_registries_are_allowed() {
        let is_allowed = |address: &str| is_public_https(&address.parse().expect("an address"));
        assert!(is_allowed("203.0.113.7:443"));
        for address in [
            "203.0.113.7:22",
            "192.168.1.5:443",
            "127.0.0.1:443",
            "100.100.1.1:443",
            "0.0.0.0:443",
            "[2001:db8::1]:443",
        ] {
            assert!(!is_allowed(address), "{address}");
        }
    }

    #[tokio::test]
    async fn the_proxy_connects_to_what_is_allowed_and_nothing_is_written() {
        let server = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let target = server.local_addr().expect("it has one").to_string();
        let exchange = async |request: String| {
            let (mut client, stream) = UnixStream::pair().expect("a pair");
            client.write_all(request.as_bytes()).await.expect("it has room");
            answer(stream, None, true).await.expect("it answers");
            let mut response = String::new();
            client.read_to_string(&mut response).await.expect("it is text");
            response
        };
        for start in [format!("CONNECT {target}"), "POST /locks/a".to_owned(), "DELETE /config".to_owned()] {
            assert!(exchange(format!("{start} HTTP/1.1\r\n\r\n")).await.starts_with("HTTP/1.1 403"), "{start}");
        }

        let (mut client, stream) = UnixStream::pair().expect("a pair");
        tokio::spawn(async move { tunnel(stream, &target, |_| true).await });
        server.accept().await.expect("the proxy connects").0.write_all(b"hello").await.expect("it listens");
        let mut response = String::new();
        client.read_to_string(&mut response).await.expect("it is text");
        assert_eq!(response, "HTTP/1.1 200 Connected\r\n\r\nhello");
    }
}
