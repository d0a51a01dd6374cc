//! Sets up TLS to an API server, including with the client certificates of microk8s.
//!
//! Since 1.34, `microk8s config` issues X.509 version 1 client certificates (canonical/microk8s#5447), as does anybody
//! who signs with OpenSSL 3 and no extensions. API servers accept them, but rustls refuses to load them. A client
//! needn't verify its own certificate, so it is passed on unparsed. Server certificates are verified as usual.
//!
//! Detecting the version only takes two DER headers, which doesn't justify an X.509 crate.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::Uri;
use hyper_rustls::{FixedServerNameResolver, HttpsConnector, HttpsConnectorBuilder};
use kube::Config;
use kube::client::ConfigExt as _;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use secrecy::ExposeSecret as _;
use tower::Service;

/// Wraps a connector in TLS, as configured in the kubeconfig.
///
/// # Errors
///
/// Fails if a certificate or key in the kubeconfig is invalid.
pub(crate) fn https<C>(config: &Config, connector: C) -> Result<HttpsConnector<C>, kube::Error>
where
    C: Service<Uri>,
{
    let Some(identity) = version_1_identity(config) else {
        return config.rustls_https_connector_with_connector(connector);
    };
    let mut tls = without_identity(config).rustls_client_config()?;
    tls.client_auth_cert_resolver = Arc::new(identity);
    let mut builder = HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http();
    if let Some(name) = &config.tls_server_name {
        let name = ServerName::try_from(name.clone())
            .map_err(|error| kube::Error::Service(format!("tls-server-name {name:?}: {error}").into()))?;
        builder = builder.with_server_name_resolver(FixedServerNameResolver::new(name));
    }
    Ok(builder.enable_http1().wrap_connector(connector))
}

/// Wraps a connector in TLS for a proxy. Like kubectl, it trusts the kubeconfig's authorities. The client certificate
/// isn't sent to the proxy.
///
/// # Errors
///
/// Fails if a certificate in the kubeconfig is invalid.
pub(crate) fn to_proxy<C>(config: &Config, connector: C) -> Result<HttpsConnector<C>, kube::Error>
where
    C: Service<Uri>,
{
    let mut tls = without_identity(config).rustls_client_config()?;
    tls.alpn_protocols.clear();
    Ok(HttpsConnectorBuilder::new().with_tls_config(tls).https_only().enable_http1().wrap_connector(connector))
}

fn without_identity(config: &Config) -> Config {
    let mut rest = config.clone();
    rest.auth_info.client_certificate = None;
    rest.auth_info.client_certificate_data = None;
    rest.auth_info.client_key = None;
    rest.auth_info.client_key_data = None;
    rest
}

/// Loads the client certificate and key if the certificate has version 1. Returns `None` for other certificates and for
/// any error, which `kube` then reports.
fn version_1_identity(config: &Config) -> Option<SingleCertAndKey> {
    let user = &config.auth_info;
    if user.exec.is_some() {
        return None;
    }
    let certificate = load(user.client_certificate_data.as_deref(), user.client_certificate.as_deref())?;
    let chain: Vec<CertificateDer<'static>> =
        CertificateDer::pem_slice_iter(&certificate).collect::<Result<_, _>>().ok()?;
    if !is_version_1(chain.first()?) {
        return None;
    }
    let key = load(user.client_key_data.as_ref().map(|secret| secret.expose_secret()), user.client_key.as_deref())?;
    let key = PrivateKeyDer::from_pem_slice(&key).ok()?;
    let key = rustls::crypto::ring::sign::any_supported_type(&key).ok()?;
    Some(CertifiedKey::new(chain, key).into())
}

fn load(data: Option<&str>, file: Option<&str>) -> Option<Vec<u8>> {
    match (data, file) {
        (Some(data), _) => STANDARD.decode(data.trim()).ok(),
        (None, Some(file)) => runbook_files::read(file).ok(),
        (None, None) => None,
    }
}

/// True if a certificate has no version field, which means version 1. The layout is
/// `SEQUENCE { SEQUENCE { [0] version OPTIONAL, ... } ... }`.
pub(crate) fn is_version_1(der: &[u8]) -> bool {
    const VERSION: u8 = 0xa0;
    let to_be_signed = sequence_content(der).and_then(sequence_content);
    to_be_signed.and_then(<[u8]>::first).is_some_and(|tag| *tag != VERSION)
}

/// Skips the header of a `SEQUENCE`, and returns its content and everything after it.
fn sequence_content(der: &[u8]) -> Option<&[u8]> {
    let [0x30, length, rest @ ..] = der else { return None };
    // In the long form, the first length byte gives the number of length bytes that follow.
    let skip = if length & 0x80 == 0 { 0 } else { usize::from(length & 0x7f) };
    rest.get(skip..)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_of_a_certificate_is_read() {
        // Version 3 begins with [0] { INTEGER 2 }, version 1 with the serial number.
        assert!(!is_version_1(&[0x30, 0x09, 0x30, 0x07, 0xa0, 0x03, 0x02, 0x01, 0x02, 0x02, 0x01]));
        assert!(is_version_1(&[0x30, 0x06, 0x30, 0x04, 0x02, 0x01, 0x07, 0x30]));
        assert!(is_version_1(&[0x30, 0x82, 0x01, 0x00, 0x30, 0x81, 0xf0, 0x02, 0x01]));
        assert!(!is_version_1(&[0x30, 0x82, 0x01, 0x00, 0x30, 0x81, 0xf0, 0xa0, 0x03]));
        for broken in [&[][..], &[0x30], &[0x30, 0x85], &[0x02, 0x01, 0x01], &[0x30, 0x02, 0x30, 0x00]] {
            assert!(!is_version_1(broken), "{broken:?}");
        }
    }
}
