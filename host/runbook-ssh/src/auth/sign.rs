//! The signers for a login: the agent, a key in memory, or a probe that never signs.
//!
//! All cryptography comes from russh and ssh-key. These are only adapters to russh's `Signer` trait. russh has none for
//! probing a key before its passphrase is known, or for pairing a certificate file with a key of the agent. The adapter
//! for a key in memory lets a certificate login choose the RSA hash.

use std::sync::Arc;

use russh::Signer;
use russh::keys::agent::AgentIdentity;
use russh::keys::agent::client::AgentClient;
use russh::keys::signature::Signer as _;
use russh::keys::ssh_encoding::Encode as _;
use russh::keys::ssh_key::Signature;
use russh::keys::ssh_key::private::KeypairData;
use russh::keys::{HashAlg, PrivateKey};
use tokio::net::UnixStream;

/// The reason why a signer returned no signature.
pub(super) enum SignError {
    /// The probe was asked to sign, so the server would accept the key.
    Wanted,
    /// The connection was lost.
    Lost,
    /// The signer failed or refused.
    Refused(String),
}

impl From<russh::SendError> for SignError {
    fn from(_: russh::SendError) -> Self {
        Self::Lost
    }
}

/// A signer that never signs. It finds out whether the server would accept a key.
pub(super) struct ProbeSigner;

impl Signer for ProbeSigner {
    type Error = SignError;

    async fn auth_sign(&mut self, _: &AgentIdentity, _: Option<HashAlg>, _: Vec<u8>) -> Result<Vec<u8>, SignError> {
        Err(SignError::Wanted)
    }
}

/// Signs with a key of the agent, even if the certificate comes from a file.
pub(super) struct AgentSigner<'a> {
    pub(super) agent: &'a mut AgentClient<UnixStream>,
    pub(super) held: &'a AgentIdentity,
}

impl Signer for AgentSigner<'_> {
    type Error = SignError;

    async fn auth_sign(
        &mut self,
        _: &AgentIdentity,
        hash: Option<HashAlg>,
        data: Vec<u8>,
    ) -> Result<Vec<u8>, SignError> {
        let signed = self.agent.sign_request(self.held, hash, data).await;
        signed.map_err(|error| SignError::Refused(format!("the agent did not sign: {error}")))
    }
}

/// Signs with a key in memory.
pub(super) struct KeySigner(pub(super) Arc<PrivateKey>);

impl Signer for KeySigner {
    type Error = SignError;

    async fn auth_sign(
        &mut self,
        _: &AgentIdentity,
        hash: Option<HashAlg>,
        mut data: Vec<u8>,
    ) -> Result<Vec<u8>, SignError> {
        let signature: Result<Signature, _> = match self.0.key_data() {
            KeypairData::Rsa(pair) => (pair, hash).try_sign(&data),
            _ => self.0.try_sign(&data),
        };
        let refused = |error: String| SignError::Refused(format!("it cannot sign: {error}"));
        let signature = signature.map_err(|e| refused(e.to_string()))?;
        let signature = signature.encode_vec().map_err(|e| refused(e.to_string()))?;
        signature.encode(&mut data).map_err(|e| refused(e.to_string()))?;
        Ok(data)
    }
}
