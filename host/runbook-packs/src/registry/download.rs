//! Downloads a file from a web server, with the limits that apply to registries.

use bytes::Bytes;
use http::{Method, StatusCode, Uri};

use super::error::Why;
use super::http::{Options, RegistryHttp, RegistryRequest};

/// Downloads at most `most` bytes. An address with HTTPS is never redirected to one without.
///
/// # Errors
///
/// Fails if the server doesn't deliver the whole file within the limits.
pub async fn download(address: &str, most: u64, options: Options) -> Result<Vec<u8>, Why> {
    let uri: Uri = address.parse().map_err(|_| Why::Setup("it is no address".to_owned()))?;
    let mut http = RegistryHttp::for_site(&uri, options)?;
    let answer = http.send(address, &RegistryRequest { method: Method::GET, headers: &[], body: Bytes::new() }).await?;
    if answer.status() != StatusCode::OK {
        return Err(http.failure(answer).await);
    }
    http.body(answer, most).await
}
