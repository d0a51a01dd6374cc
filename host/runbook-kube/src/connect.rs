//! Builds a read-only and a read-write client from a kubeconfig. They share one connection pool.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use http::Uri;
use hyper_util::client::legacy::connect::proxy::{SocksV5, Tunnel};
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use kube::client::{Body, ConfigExt as _};
use kube::{Client, Config};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tower::{BoxError, Service, ServiceBuilder};

use crate::access::{Dial, Stream};
use crate::gate::{GateLayer, Traffic};
use crate::proxy::{Proxy, ProxyKind};
use crate::tls;

/// The timeout for TCP, proxy and TLS setup together. A LAN needs milliseconds, but a sleeping disk on the way takes
/// seconds.
pub(crate) const CONNECT_LIMIT: Duration = Duration::from_secs(10);
/// Idle connections are closed after this time, before servers and NAT tables drop them.
const IDLE_LIMIT: Duration = Duration::from_secs(30);

/// The two clients of a cluster.
pub(crate) struct Clients {
    /// The client that can't change anything.
    pub(crate) read: Client,
    /// The client for writes.
    pub(crate) write: Client,
}

/// Builds the clients without connecting. Blocks if the kubeconfig names a credential program.
pub(crate) fn clients(
    config: &Config,
    proxy: Option<&Proxy>,
    via: Option<Arc<dyn Dial>>,
    traffic: &Traffic,
) -> Result<Clients, kube::Error> {
    if let Some(dial) = via {
        return build_clients(config, Dialer(dial), traffic);
    }
    let mut tcp = HttpConnector::new_with_resolver(runbook_names::Resolver);
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_keepalive(Some(IDLE_LIMIT));
    let Some(proxy) = proxy else { return build_clients(config, tcp, traffic) };
    match proxy.kind {
        ProxyKind::Socks5 => {
            let socks = SocksV5::new(proxy.address.clone(), tcp);
            let socks = match &proxy.login {
                Some((name, password)) => socks.with_auth(name.clone(), password.clone()),
                None => socks,
            };
            build_clients(config, socks, traffic)
        }
        ProxyKind::Http => build_clients(config, tunnel(proxy, tcp), traffic),
        ProxyKind::Https => build_clients(config, tunnel(proxy, tls::to_proxy(config, tcp)?), traffic),
    }
}

fn tunnel<C>(proxy: &Proxy, connector: C) -> Tunnel<C> {
    let tunnel = Tunnel::new(proxy.address.clone(), connector);
    match proxy.authorization() {
        Some(authorization) => tunnel.with_auth(authorization),
        None => tunnel,
    }
}

fn build_clients<C>(config: &Config, connector: C, traffic: &Traffic) -> Result<Clients, kube::Error>
where
    C: Service<Uri> + Clone + Send + Sync + 'static,
    C::Response: Connection + hyper_util_io::Both + Send + Unpin + 'static,
    C::Future: Send + 'static,
    C::Error: Into<BoxError> + Send + Sync + 'static,
{
    let tls = TimeoutConnector(tls::https(config, connector)?);
    let http = hyper_util::client::legacy::Client::builder(TokioExecutor::new())
        .pool_timer(TokioTimer::new())
        .pool_idle_timeout(IDLE_LIMIT)
        .build::<_, Body>(tls);
    let auth = config.auth_layer()?;
    let headers = config.extra_headers_layer()?;
    let client = |gate: GateLayer| {
        let service = ServiceBuilder::new()
            .layer(gate)
            .layer(config.base_uri_layer())
            .option_layer(auth.as_ref())
            .layer(&headers)
            .map_err(BoxError::from)
            .service(http.clone());
        Client::new(service, config.default_namespace.clone())
    };
    Ok(Clients {
        read: client(GateLayer::read_only(traffic.clone())),
        write: client(GateLayer::read_write(traffic.clone())),
    })
}

/// Combines hyper's separate `Read` and `Write` traits into one bound.
mod hyper_util_io {
    pub(crate) trait Both: hyper::rt::Read + hyper::rt::Write {}
    impl<T: hyper::rt::Read + hyper::rt::Write> Both for T {}
}

/// A connector that fails after [`CONNECT_LIMIT`].
#[derive(Clone)]
struct TimeoutConnector<C>(C);

impl<C> Service<Uri> for TimeoutConnector<C>
where
    C: Service<Uri>,
    C::Error: Into<BoxError>,
    C::Future: Send + 'static,
{
    type Response = C::Response;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<C::Response, BoxError>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.0.poll_ready(cx).map_err(Into::into)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connection = self.0.call(uri);
        Box::pin(async move {
            match tokio::time::timeout(CONNECT_LIMIT, connection).await {
                Ok(done) => done.map_err(Into::into),
                Err(_) => {
                    let text = format!("no connection within {} s", CONNECT_LIMIT.as_secs());
                    Err(io::Error::new(io::ErrorKind::TimedOut, text).into())
                }
            }
        })
    }
}

/// A connector that opens its connections through a [`Dial`].
#[derive(Clone)]
struct Dialer(Arc<dyn Dial>);

impl Service<Uri> for Dialer {
    type Response = TokioIo<Dialed>;
    type Error = io::Error;
    type Future = BoxFuture<'static, Result<Self::Response, io::Error>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let dial = Arc::clone(&self.0);
        Box::pin(async move {
            let host = uri.host().unwrap_or_default().trim_start_matches('[').trim_end_matches(']');
            let port = uri.port_u16().unwrap_or(if uri.scheme_str() == Some("http") { 80 } else { 443 });
            Ok(TokioIo::new(Dialed(dial.dial(host, port).await?)))
        })
    }
}

struct Dialed(Box<dyn Stream>);

impl Connection for Dialed {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

impl AsyncRead for Dialed {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl AsyncWrite for Dialed {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
