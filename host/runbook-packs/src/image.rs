//! A pack as an OCI image: a manifest and the blobs that it names by digest.
//!
//! The few OCI types are defined here instead of taken from `oci-spec`, because their serialisation determines a pack's
//! digest. It must not change with the version of a dependency.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::component::MAX_COMPONENT;

/// The media type of the manifests of packs and signatures.
pub const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";

/// The `artifactType` of a signature. Its `subject` is the pack's manifest, and its only layer is the armored SSHSIG.
pub const SIGNATURE_TYPE: &str = "application/vnd.runbook.signature.v1+ssh";

/// The maximum bytes of a manifest. Registries accept 4 MiB, and a pack with a thousand files needs about 300 KiB.
pub const MAX_IMAGE_MANIFEST: usize = 1 << 20;

/// The maximum bytes of a blob, which is that of a component.
pub const MAX_BLOB: usize = MAX_COMPONENT;

/// The maximum bytes of all blobs of an image, which are held in memory.
pub const MAX_IMAGE: usize = 512 << 20;

/// The maximum number of blobs in an image.
pub const MAX_BLOBS: usize = 2000;

/// The maximum number of signatures of an image. Each one is verified, and strangers can add more.
pub const MAX_SIGNATURES: usize = 32;

/// The maximum bytes of an armored signature. One by a 16384-bit RSA key has about 6 KiB.
pub const MAX_SIGNATURE: usize = 16 << 10;

/// A content digest: `sha256:` and 64 lower-case hex digits.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Digest(String);

impl Digest {
    /// Computes the digest of some bytes.
    pub fn of(bytes: &[u8]) -> Self {
        Self(format!("sha256:{}", hex::encode(Sha256::digest(bytes))))
    }

    /// Parses a digest.
    ///
    /// # Errors
    ///
    /// Fails if the text is malformed, or names another algorithm.
    pub fn parse(text: &str) -> Result<Self, DigestError> {
        let hex = text.strip_prefix("sha256:").ok_or(DigestError)?;
        let good = hex.len() == 64 && hex.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
        if good { Ok(Self(text.to_owned())) } else { Err(DigestError) }
    }

    /// Returns the full form: `sha256:...`.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns only the 64 hex digits.
    pub fn hex(&self) -> &str {
        &self.0["sha256:".len()..]
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl TryFrom<String> for Digest {
    type Error = DigestError;

    fn try_from(text: String) -> Result<Self, DigestError> {
        Self::parse(&text)
    }
}

impl From<Digest> for String {
    fn from(digest: Digest) -> Self {
        digest.0
    }
}

/// The error for a malformed digest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a digest is written `sha256:` and 64 lower-case hex digits")]
pub struct DigestError;

/// A pack as an OCI image. It is unverified until [`Image::check`] has succeeded.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Image {
    /// The exact bytes of the OCI image manifest. Their SHA-256 is the pack's digest everywhere.
    pub manifest: Vec<u8>,
    /// The config and the layers, by digest.
    pub blobs: BTreeMap<Digest, Vec<u8>>,
    /// Armored SSHSIG signatures of `manifest`. They aren't part of the digest.
    pub signatures: Vec<Vec<u8>>,
}

/// An OCI image manifest. Unknown fields are ignored, as the OCI specification requires.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Manifest {
    /// Always 2.
    pub schema_version: u32,
    /// Always [`MANIFEST_TYPE`].
    pub media_type: String,
    /// The kind of artifact.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub artifact_type: Option<String>,
    /// The blob that describes the artifact.
    pub config: Descriptor,
    /// The blobs with the content.
    pub layers: Vec<Descriptor>,
    /// The manifest that this artifact refers to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<Descriptor>,
    /// Metadata for people and tools.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

/// An OCI descriptor: a reference to a blob or manifest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Descriptor {
    /// The media type of the content.
    pub media_type: String,
    /// The digest of the content.
    pub digest: Digest,
    /// The size of the content in bytes.
    pub size: u64,
    /// The `artifactType`, if the content is a manifest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub artifact_type: Option<String>,
    /// Metadata. A layer's name is in `org.opencontainers.image.title`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

impl Descriptor {
    /// Creates the descriptor of some bytes.
    pub fn of(media_type: &str, bytes: &[u8]) -> Self {
        Self {
            media_type: media_type.to_owned(),
            digest: Digest::of(bytes),
            size: bytes.len() as u64,
            artifact_type: None,
            annotations: BTreeMap::new(),
        }
    }

    /// Checks that some bytes are the content that this descriptor names.
    ///
    /// # Errors
    ///
    /// Fails if the size or the digest differs.
    pub fn check(&self, bytes: &[u8]) -> Result<(), ImageError> {
        self.check_size(bytes)?;
        let found = Digest::of(bytes);
        if found == self.digest { Ok(()) } else { Err(ImageError::Altered { wanted: self.digest.clone(), found }) }
    }

    fn check_size(&self, bytes: &[u8]) -> Result<(), ImageError> {
        let same = bytes.len() as u64 == self.size;
        if same { Ok(()) } else { Err(ImageError::Size { digest: self.digest.clone(), said: self.size }) }
    }
}

/// The reason why an image is invalid. Names from the image aren't quoted, because they may contain anything.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ImageError {
    /// The manifest is larger than [`MAX_IMAGE_MANIFEST`].
    #[error("its manifest is larger than {} KiB", MAX_IMAGE_MANIFEST >> 10)]
    ManifestTooLarge,
    /// The manifest isn't JSON of the right shape.
    #[error("its manifest is not an OCI image manifest: {0}")]
    ManifestShape(String),
    /// The manifest has another media type or schema version.
    #[error("its manifest is not an OCI image manifest, but says that it is `{0}`")]
    ManifestType(String),
    /// A blob is larger than [`MAX_BLOB`].
    #[error("its part {0} is larger than {limit} MiB", limit = MAX_BLOB >> 20)]
    BlobTooLarge(Digest),
    /// The image is larger than [`MAX_IMAGE`].
    #[error("it is larger than {} MiB", MAX_IMAGE >> 20)]
    TooLarge,
    /// The image has more than [`MAX_BLOBS`] blobs.
    #[error("it has more than {MAX_BLOBS} parts")]
    TooMany,
    /// The image has more than [`MAX_SIGNATURES`] signatures.
    #[error("it has more than {MAX_SIGNATURES} signatures")]
    TooManySignatures,
    /// A signature is larger than [`MAX_SIGNATURE`].
    #[error("a signature of it is larger than {} KiB", MAX_SIGNATURE >> 10)]
    SignatureTooLarge,
    /// A signature artifact doesn't have exactly one layer.
    #[error("a signature of it is not built as one: its manifest names more, or less, than one part")]
    SignatureShape,
    /// A signature artifact refers to another manifest.
    #[error("a signature that lies beside it is about something else")]
    SignatureOfOther,
    /// A blob that the manifest names is missing.
    #[error("its part {0} is missing")]
    Missing(Digest),
    /// The image has a blob that the manifest doesn't name.
    #[error("it has a part {0} that its manifest does not name")]
    Foreign(Digest),
    /// A blob doesn't match its digest.
    #[error("its part {wanted} was altered: what is there is {found}")]
    Altered {
        /// The digest in the manifest.
        wanted: Digest,
        /// The actual digest.
        found: Digest,
    },
    /// A blob doesn't have the size that the manifest states.
    #[error("its part {digest} does not have the {said} bytes that its manifest says")]
    Size {
        /// The digest of the blob.
        digest: Digest,
        /// The size in the manifest.
        said: u64,
    },
}

impl Manifest {
    /// Parses a manifest.
    ///
    /// # Errors
    ///
    /// Fails if it is too large, isn't an OCI image manifest, or exceeds the limits of an image.
    pub fn parse(bytes: &[u8]) -> Result<Self, ImageError> {
        if bytes.len() > MAX_IMAGE_MANIFEST {
            return Err(ImageError::ManifestTooLarge);
        }
        let manifest: Self =
            serde_json::from_slice(bytes).map_err(|e| ImageError::ManifestShape(sanitize(&e.to_string())))?;
        if manifest.media_type != MANIFEST_TYPE || manifest.schema_version != 2 {
            return Err(ImageError::ManifestType(sanitize(&manifest.media_type)));
        }
        if manifest.layers.len() >= MAX_BLOBS {
            return Err(ImageError::TooMany);
        }
        let mut total = 0u64;
        for part in manifest.parts() {
            if part.size > MAX_BLOB as u64 {
                return Err(ImageError::BlobTooLarge(part.digest.clone()));
            }
            total += part.size;
        }
        if total > MAX_IMAGE as u64 { Err(ImageError::TooLarge) } else { Ok(manifest) }
    }

    /// Serialises the manifest.
    pub fn to_bytes(&self) -> Vec<u8> {
        // This can't fail: all keys are strings, and all numbers are integers.
        serde_json::to_vec(self).unwrap_or_default()
    }

    /// Returns the config, and then the layers in their order.
    pub fn parts(&self) -> impl Iterator<Item = &Descriptor> {
        std::iter::once(&self.config).chain(&self.layers)
    }
}

/// Makes untrusted text safe to show: one short line of printable characters.
pub(crate) fn sanitize(text: &str) -> String {
    let short: String = text.chars().take(200).collect();
    runbook_model::words::safe(&short).replace(['\n', '\t'], " ")
}

impl Image {
    /// Returns the digest of the manifest, which identifies the image.
    pub fn digest(&self) -> Digest {
        Digest::of(&self.manifest)
    }

    /// Verifies the image, and returns its manifest. Each blob that the manifest names must be present and intact, and
    /// there must be no other.
    ///
    /// # Errors
    ///
    /// Fails if that isn't so, or if the image exceeds a limit.
    pub fn check(&self) -> Result<Manifest, ImageError> {
        let manifest = Manifest::parse(&self.manifest)?;
        let mut named = BTreeSet::new();
        for part in manifest.parts() {
            let bytes = self.blobs.get(&part.digest).ok_or_else(|| ImageError::Missing(part.digest.clone()))?;
            // Hash a blob only once, but check the size in every descriptor that names it.
            if named.insert(&part.digest) { part.check(bytes)? } else { part.check_size(bytes)? }
        }
        if let Some(foreign) = self.blobs.keys().find(|digest| !named.contains(digest)) {
            return Err(ImageError::Foreign(foreign.clone()));
        }
        if self.signatures.len() > MAX_SIGNATURES {
            return Err(ImageError::TooManySignatures);
        }
        if self.signatures.iter().any(|s| s.len() > MAX_SIGNATURE) {
            return Err(ImageError::SignatureTooLarge);
        }
        Ok(manifest)
    }
}
