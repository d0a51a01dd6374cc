//! Sets up the program's HTTPS client and its trusted authorities, and posts notifications.
//!
//! HTTP and TLS come from hyper and rustls, which the Kubernetes client needs anyway. `reqwest` would add little on
//! top: the registry client must handle redirects and size limits itself, and a notification is a single `POST`.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE, LOCATION, USER_AGENT};
use http::{Request, Uri};
use http_body_util::Full;
use hyper_rustls::{ConfigBuilderExt as _, HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use percent_encoding::percent_decode_str;
use runbook_names::Resolver;
use rustls::client::WebPkiServerVerifier;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, RootCertStore};
use tokio::time::timeout;

use crate::image::sanitize;
use crate::own_certificate::Verifier;

/// The timeout for connecting. The response may take as long again.
const POST_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) type Client = hyper_util::client::legacy::Client<HttpsConnector<HttpConnector<Resolver>>, Full<Bytes>>;

/// The reason why a TLS client can't be built.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TlsSetupError {
    #[error("TLS cannot be set up: {0}")]
    Rustls(#[from] rustls::Error),
    #[error("the CA file is not PEM")]
    CaNotPem,
    #[error("the CA file holds no certificate")]
    CaEmpty,
}

/// Builds a client for HTTPS and plain HTTP. If `ca` is given, its PEM certificates replace the machine's trusted
/// authorities.
pub(crate) fn client(ca: Option<&[u8]>, connect: Duration) -> Result<Client, TlsSetupError> {
    let mut connector = HttpConnector::new_with_resolver(Resolver);
    connector.set_connect_timeout(Some(connect));
    connector.enforce_http(false);
    connector.set_nodelay(true);
    let tls = HttpsConnectorBuilder::new().with_tls_config(tls(ca)?);
    Ok(hyper_util::client::legacy::Client::builder(TokioExecutor::new())
        .build(tls.https_or_http().enable_http1().wrap_connector(connector)))
}

fn tls(ca: Option<&[u8]>) -> Result<ClientConfig, TlsSetupError> {
    #[expect(deprecated, reason = "ring has no post-quantum key exchange, but SSH uses it already")]
    let ring = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(Arc::clone(&ring)).with_safe_default_protocol_versions()?;
    let Some(pem) = ca else {
        return Ok(match builder.clone().with_native_roots() {
            Ok(builder) => builder.with_no_client_auth(),
            // Fall back to the built-in authorities on a machine without any, such as a container with only this
            // program.
            Err(_) => builder.with_webpki_roots().with_no_client_auth(),
        });
    };
    let authorities: Vec<_> =
        CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>().map_err(|_| TlsSetupError::CaNotPem)?;
    let mut roots = RootCertStore::empty();
    authorities.iter().try_for_each(|certificate| roots.add(certificate.clone()))?;
    let usual = WebPkiServerVerifier::builder_with_provider(roots.into(), ring).build();
    let verifier = Verifier { usual: usual.map_err(|_| TlsSetupError::CaEmpty)?, authorities };
    Ok(builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier)).with_no_client_auth())
}

pub(crate) fn causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        let more = cause.to_string();
        if !text.contains(&more) {
            text = format!("{text}: {more}");
        }
        next = cause.source();
    }
    text
}

/// Sends text by `POST`, as ntfy and other services accept it, or without a text, a `GET`. The URL may contain a user
/// name and password.
///
/// # Errors
///
/// Returns the reason why the text wasn't accepted.
pub async fn send(address: &str, headers: &[(&str, &str)], text: Option<String>) -> Result<(), String> {
    let uri: Uri = address.parse().map_err(|error| format!("is no address: {error}"))?;
    let mut request = if text.is_some() { Request::post(uri.clone()) } else { Request::get(uri.clone()) }
        .header(USER_AGENT, concat!("runbook/", env!("CARGO_PKG_VERSION")))
        .header(CONTENT_TYPE, "text/plain; charset=utf-8");
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    if let Some((who, _)) = uri.authority().and_then(|authority| authority.as_str().rsplit_once('@')) {
        let who: Vec<u8> = percent_decode_str(who).collect();
        request = request.header(AUTHORIZATION, format!("Basic {}", STANDARD.encode(who)));
    }
    let request = request.body(Full::new(Bytes::from(text.unwrap_or_default()))).map_err(|error| error.to_string())?;
    let client = client(None, POST_TIMEOUT).map_err(|error| error.to_string())?;
    let answer = match timeout(POST_TIMEOUT * 2, client.request(request)).await {
        Err(_) => return Err(format!("didn't answer within {} s", (POST_TIMEOUT * 2).as_secs())),
        Ok(Err(error)) => return Err(format!("can't be reached: {}", sanitize(&causes(&error)))),
        Ok(Ok(answer)) => answer,
    };
    let status = answer.status();
    match answer.headers().get(LOCATION) {
        _ if status.is_success() => Ok(()),
        Some(location) if status.is_redirection() => {
            Err(format!("has moved to {}", sanitize(&String::from_utf8_lossy(location.as_bytes()))))
        }
        _ => Err(format!("answered {status}")),
    }
}
