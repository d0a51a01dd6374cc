//! Listens, and limits connections.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::http::Uri;
use hyper_util::rt::{TokioIo, TokioTimer};
use runbook_controller::error::ControllerError;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio_rustls::TlsAcceptor;

use crate::guard::Guard;
use crate::routes;
use crate::site::Site;

/// The most connections at once. Others are closed.
const MAX_CONNECTIONS: usize = 64;

/// The most bytes of a request's headers.
const MAX_HEAD: usize = 16 << 10;

/// The time for a TLS handshake, and for a request's headers. An idle connection ends after it, too.
const PATIENCE: Duration = Duration::from_secs(10);

/// The settings of a server.
pub struct ServerOptions {
    /// The folder of the runbooks.
    pub folder: PathBuf,
    /// The address to listen on.
    pub listen: SocketAddr,
    /// The address at which browsers reach the server, if that isn't the one that it listens on.
    pub url: Option<String>,
    /// The PEM files of the certificate and its key.
    pub tls: Option<(PathBuf, PathBuf)>,
    /// True if a proxy adds TLS.
    pub is_behind_proxy: bool,
    /// True if nothing can be started or answered.
    pub is_read_only: bool,
}

/// A server that listens, but doesn't answer yet.
pub struct Server {
    listener: TcpListener,
    tls: Option<TlsAcceptor>,
    guard: Arc<Guard>,
    router: Router,
}

impl Server {
    /// Checks the options, and starts to listen.
    pub async fn bind(options: ServerOptions) -> Result<Self, ControllerError> {
        let ServerOptions { listen, is_behind_proxy, is_read_only, .. } = options;
        let is_secure = options.tls.is_some() || is_behind_proxy;
        if !listen.ip().is_loopback() && !is_secure {
            return Err(ControllerError::usage(format!("{listen} isn't on loopback, so it needs TLS"))
                .hint("give --tls-cert and --tls-key, or --behind-proxy with --url; or use `ssh -L`"));
        }
        if listen.ip().is_unspecified() && options.url.is_none() {
            return Err(ControllerError::usage("say with --url at which address browsers reach it"));
        }
        let url = options.url.as_deref().map(|url| origin_of(url, is_secure)).transpose()?;
        let tls = options.tls.as_ref().map(|(certificate, key)| acceptor(certificate, key)).transpose()?;
        let folder = options.folder.canonicalize().ok().filter(|folder| folder.is_dir());
        let folder =
            folder.ok_or_else(|| ControllerError::usage(format!("{} is no folder", options.folder.display())))?;

        let failed =
            |error| ControllerError::usage(format!("{listen}: {error}")).hint("--listen names another address");
        let listener = TcpListener::bind(listen).await.map_err(failed)?;
        let (bound, scheme) = (listener.local_addr().map_err(failed)?, if is_secure { "https" } else { "http" });
        let own = [bound.to_string()].into_iter();
        let own = own.chain(bound.ip().is_loopback().then(|| format!("localhost:{}", bound.port())));
        let own = own.map(|host| origin_of(&format!("{scheme}://{host}"), is_secure));
        let origins = url.map_or_else(|| own.collect(), |url| Ok(vec![url]))?;

        let guard = Arc::new(Guard::new(origins, is_read_only));
        let site = Site { folder, base: guard.base.clone(), csrf: guard.csrf.clone(), is_read_only };
        Ok(Self { listener, tls, guard, router: routes::router(Arc::new(site)) })
    }

    /// Returns the address with the token, which lets a browser in.
    pub fn link(&self) -> String {
        self.guard.link()
    }

    /// Answers requests until the process ends.
    pub async fn run(self) -> Infallible {
        let places = Arc::new(Semaphore::new(MAX_CONNECTIONS));
        loop {
            let Ok((stream, _)) = self.listener.accept().await else {
                // The process may be out of file descriptors for a moment.
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            };
            let Ok(place) = Arc::clone(&places).try_acquire_owned() else { continue };
            let (tls, guard, router) = (self.tls.clone(), Arc::clone(&self.guard), self.router.clone());
            let _ = stream.set_nodelay(true);
            tokio::spawn(async move {
                match tls {
                    None => converse(stream, &guard, &router).await,
                    Some(tls) => {
                        if let Ok(Ok(stream)) = tokio::time::timeout(PATIENCE, tls.accept(stream)).await {
                            converse(stream, &guard, &router).await;
                        }
                    }
                }
                drop(place);
            });
        }
    }
}

async fn converse(stream: impl AsyncRead + AsyncWrite + Unpin, guard: &Guard, router: &Router) {
    let service = hyper::service::service_fn(|request: hyper::Request<hyper::body::Incoming>| async {
        Ok::<_, Infallible>(guard.answer(request.map(Body::new), router.clone()).await)
    });
    let mut http = hyper::server::conn::http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(PATIENCE).max_buf_size(MAX_HEAD);
    // A connection that breaks concerns only its client.
    let _ = http.serve_connection(TokioIo::new(stream), service).await;
}

/// Returns an address as browsers write it in `Origin`.
fn origin_of(url: &str, is_secure: bool) -> Result<String, ControllerError> {
    let (scheme, usual_port) = if is_secure { ("https", ":443") } else { ("http", ":80") };
    let uri = url.parse::<Uri>().ok().filter(|uri| uri.scheme_str() == Some(scheme) && uri.path() == "/");
    let host = uri.and_then(|uri| Some(uri.authority()?.as_str().to_ascii_lowercase())).filter(|it| !it.contains('@'));
    let host =
        host.ok_or_else(|| ControllerError::usage(format!("--url {url}: write it as {scheme}://HOST[:PORT]")))?;
    Ok(format!("{scheme}://{}", host.trim_suffix(usual_port)))
}

fn acceptor(certificate: &Path, key: &Path) -> Result<TlsAcceptor, ControllerError> {
    let unusable =
        |path: &Path, why: &dyn std::fmt::Display| ControllerError::usage(format!("{}: {why}", path.display()));
    for path in [certificate, key] {
        runbook_files::check_size(path).map_err(|why| unusable(path, &why))?;
    }
    let chain = CertificateDer::pem_file_iter(certificate).and_then(Iterator::collect);
    let chain = chain.map_err(|why| unusable(certificate, &why))?;
    let secret = PrivateKeyDer::from_pem_file(key).map_err(|why| unusable(key, &why))?;
    #[expect(deprecated, reason = "ring has no post-quantum key exchange, but SSH uses it already")]
    let config = rustls::ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()
        .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, secret));
    Ok(TlsAcceptor::from(Arc::new(config.map_err(|why| unusable(certificate, &why))?)))
}
