//! Clusters behind a proxy that wants to know who asks, with and without TLS.

#![allow(clippy::unwrap_used, reason = "tests")]

use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use runbook_kube::{ClusterAccess, Origin};
use runbook_model::call::{Answer, CallError, KubeRead};
use runbook_traits::backend::Backend as _;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::support::{backend, home, plan_context, read};

/// A proxy on a port of its own that lets `me` with `p@ss` through to the API server, which it plays itself.
fn proxy(tls: Option<Arc<rustls::ServerConfig>>) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let (stream, tls) = (stream.unwrap(), tls.clone());
            std::thread::spawn(move || match tls {
                None => serve(stream),
                Some(config) => {
                    let connection = rustls::ServerConnection::new(config).unwrap();
                    serve(rustls::StreamOwned::new(connection, stream));
                }
            });
        }
    });
    port
}

fn serve(stream: impl Read + Write) {
    let mut stream = BufReader::new(stream);
    let mut head = || {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") && stream.read_line(&mut head).is_ok_and(|read| read > 0) {}
        let body = "{\"kind\": \"Namespace\", \"metadata\": {\"name\": \"kube-system\", \"uid\": \"u1\"}}";
        let answer = match head.split(' ').next() {
            Some("CONNECT") if head.contains("Basic bWU6cEBzcw==") => "HTTP/1.1 200 OK\r\n\r\n".to_owned(),
            Some("CONNECT") => "HTTP/1.1 407 Proxy Authentication Required\r\n\r\n".to_owned(),
            Some("GET") => format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len()),
            _ => return false,
        };
        stream.get_mut().write_all(answer.as_bytes()).and_then(|()| stream.get_mut().flush()).is_ok()
    };
    while head() {}
}

/// Certificate and key of `127.0.0.1`, made by openssl.
fn identity(dir: &Path) -> (String, Arc<rustls::ServerConfig>) {
    let (certificate, key) = (dir.join("certificate.pem"), dir.join("key.pem"));
    let config = "[req]\ndistinguished_name = d\nx509_extensions = v\n[d]\n[v]\nsubjectAltName = IP:127.0.0.1\n";
    std::fs::write(dir.join("openssl.conf"), config).unwrap();
    let made = Command::new("openssl")
        .args(["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2"])
        .args(["-subj", "/CN=gate", "-config"])
        .arg(dir.join("openssl.conf"))
        .arg("-keyout")
        .arg(&key)
        .arg("-out")
        .arg(&certificate)
        .output()
        .unwrap();
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    let pem = std::fs::read(&certificate).unwrap();
    let certificates = CertificateDer::pem_slice_iter(&pem).map(Result::unwrap).collect();
    let key = PrivateKeyDer::from_pem_slice(&std::fs::read(&key).unwrap()).unwrap();
    #[expect(deprecated, reason = "ring has no post-quantum key exchange, but SSH uses it already")]
    let ring = Arc::new(rustls::crypto::ring::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(ring).with_safe_default_protocol_versions().unwrap();
    let config = config.with_no_client_auth().with_single_cert(certificates, key).unwrap();
    (certificate.display().to_string(), Arc::new(config))
}

async fn uid(proxy: &str, more: &str) -> Result<Answer, CallError> {
    let kubeconfig = format!(
        "apiVersion: v1\nkind: Config\ncurrent-context: c\n\
         clusters: [{{name: k, cluster: {{server: 'http://10.0.0.1:6443', proxy-url: '{proxy}'{more}}}}}]\n\
         users: [{{name: u, user: {{token: t}}}}]\n\
         contexts: [{{name: c, context: {{cluster: k, user: u}}}}]\n"
    );
    let origin = Origin::File("/home/me/.kube/config".into());
    let access = ClusterAccess { kubeconfig, origin, context: None, server: None, uid: None, via: None };
    backend(access).read(&home(), &read(KubeRead::Uid), &plan_context(5.0)).await
}

#[tokio::test]
async fn the_login_is_told_to_the_proxy_and_to_nobody_else() {
    let port = proxy(None);
    assert_eq!(uid(&format!("http://me:p%40ss@127.0.0.1:{port}"), "").await, Ok(Answer::Text("u1".to_owned())));
    for wrong in [format!("http://me:hunter2@127.0.0.1:{port}"), "ftp://me:hunter2@127.0.0.1:9".to_owned()] {
        let error = uid(&wrong, "").await.expect_err("the login is wrong").to_string();
        assert!(!error.contains("hunter2"), "{error}");
    }
}

#[tokio::test]
async fn a_proxy_behind_tls_is_one_whom_the_kubeconfig_trusts() {
    let dir = tempfile::tempdir().unwrap();
    let (certificate, config) = identity(dir.path());
    let url = format!("https://me:p%40ss@127.0.0.1:{}", proxy(Some(config)));
    let trusted = format!(", certificate-authority: '{certificate}'");
    assert_eq!(uid(&url, &trusted).await, Ok(Answer::Text("u1".to_owned())));
    let error = uid(&url, "").await.expect_err("nobody vouches for it").to_string();
    assert!(!error.contains("p%40ss") && !error.contains("p@ss"), "{error}");
}
