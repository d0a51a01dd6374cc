//! Opens the byte stream to a server, directly or through a jump host.

use std::io;
use std::net::SocketAddr;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

use crate::client::SshConnection;
use crate::config::AddressFamily;
use crate::connect::error::FailureReason;
use crate::connect::quick_ack::QuickAckStream;
use crate::connect::route::{Route, RouteKind};

/// Resolves the host name, and connects to the first of its addresses that answers.
pub(super) async fn direct(route: &Route) -> Result<QuickAckStream, FailureReason> {
    let silent = |doing| FailureReason::Silent { doing, after: route.timeout };
    let found = timeout(route.timeout, runbook_names::lookup(&route.host, route.port)).await;
    let found = found.map_err(|_| silent("from the name server"))?.map_err(FailureReason::Resolve)?;
    let (family, from) = match &route.kind {
        RouteKind::Direct { family, from } => (*family, from.as_deref()),
        RouteKind::Jump(_) | RouteKind::Command(_) => (AddressFamily::Any, None),
    };

    let mut last = FailureReason::Resolve(io::Error::new(io::ErrorKind::NotFound, "no address for it"));
    let usable = |address: &SocketAddr| match family {
        AddressFamily::Any => true,
        AddressFamily::V4 => address.is_ipv4(),
        AddressFamily::V6 => address.is_ipv6(),
    };

    for address in found.into_iter().filter(usable) {
        last = match timeout(route.timeout, connect_from(from, address)).await {
            Ok(Ok(stream)) => {
                // Without TCP_NODELAY, each small request waits for the previous one to be acknowledged: 44 ms instead
                // of 2.
                if let Err(error) = stream.set_nodelay(true) {
                    tracing::debug!(%address, %error, "TCP_NODELAY is not set");
                }
                return Ok(QuickAckStream(stream));
            }
            Ok(Err(error)) => FailureReason::Tcp(error),
            Err(_) => silent("to the connection"),
        };
    }
    Err(last)
}

/// Opens a TCP connection, from the `BindAddress` if one is set.
async fn connect_from(from: Option<&str>, to: SocketAddr) -> io::Result<TcpStream> {
    let Some(from) = from else { return TcpStream::connect(to).await };
    let here = runbook_names::lookup(from, 0).await?.into_iter().find(|here| here.is_ipv4() == to.is_ipv4());
    let here = here.ok_or_else(|| io::Error::other(format!("BindAddress {from} is no address of that kind")))?;
    let socket = if to.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.bind(here)?;
    socket.connect(to).await
}

/// Opens a stream through the jump host, which resolves the host name.
pub(super) async fn forwarded(
    route: &Route,
    link: &SshConnection,
) -> Result<impl AsyncRead + AsyncWrite + Unpin + Send + 'static, FailureReason> {
    let opening = link.handle.channel_open_direct_tcpip(&route.host, u32::from(route.port), "127.0.0.1", 0);
    match timeout(route.timeout, opening).await {
        Ok(Ok(channel)) => Ok(channel.into_stream()),
        Ok(Err(error)) => Err(FailureReason::Forward { jump: link.label.clone(), error: forward_error(&error) }),
        Err(_) => Err(FailureReason::Silent { doing: "to the connection through the jump host", after: route.timeout }),
    }
}

fn forward_error(error: &russh::Error) -> String {
    use russh::ChannelOpenFailure as Failure;
    match error {
        russh::Error::ChannelOpenFailure(Failure::ConnectFailed) => {
            "nobody answers there; is the machine up, and does sshd listen on this port?".to_owned()
        }
        russh::Error::ChannelOpenFailure(Failure::AdministrativelyProhibited) => {
            "it may not forward; set AllowTcpForwarding yes in its sshd_config".to_owned()
        }
        other => other.to_string(),
    }
}
