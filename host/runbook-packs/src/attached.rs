//! Stores a signature as an OCI artifact: a separate image manifest whose subject is the signed manifest.

use serde::{Deserialize, Serialize};

use crate::image::{Descriptor, Digest, ImageError, MANIFEST_TYPE, MAX_SIGNATURE, Manifest, SIGNATURE_TYPE};

/// The media type of a list of manifests, such as a layout's `index.json` or a registry's list of referrers.
pub(crate) const INDEX_TYPE: &str = "application/vnd.oci.image.index.v1+json";

/// An OCI image index: a list of manifests.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Index {
    schema_version: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    media_type: Option<String>,
    /// The descriptors of the manifests.
    pub(crate) manifests: Vec<Descriptor>,
}

impl Index {
    /// Creates an index of these manifests.
    pub(crate) fn new(manifests: Vec<Descriptor>) -> Self {
        Self { schema_version: 2, media_type: Some(INDEX_TYPE.to_owned()), manifests }
    }
}

/// The media type of an empty config.
const EMPTY_TYPE: &str = "application/vnd.oci.empty.v1+json";

/// The empty config.
pub(crate) const EMPTY: &[u8] = b"{}";

/// The artifact of a signature. Its config is `{}`, and its only layer is the armored signature.
pub(crate) struct SignatureArtifact {
    /// The artifact's manifest.
    pub(crate) manifest: Vec<u8>,
    /// The descriptor of that manifest, for an index.
    pub(crate) descriptor: Descriptor,
}

impl SignatureArtifact {
    /// Builds the artifact for a signature of the manifest `signed`. The same signature always gives the same artifact.
    pub(crate) fn new(signature: &[u8], signed: &[u8]) -> Self {
        let manifest = Manifest {
            schema_version: 2,
            media_type: MANIFEST_TYPE.to_owned(),
            artifact_type: Some(SIGNATURE_TYPE.to_owned()),
            config: Descriptor::of(EMPTY_TYPE, EMPTY),
            layers: vec![Descriptor::of(SIGNATURE_TYPE, signature)],
            subject: Some(Descriptor::of(MANIFEST_TYPE, signed)),
            annotations: std::collections::BTreeMap::new(),
        };
        let manifest = manifest.to_bytes();
        let mut descriptor = Descriptor::of(MANIFEST_TYPE, &manifest);
        descriptor.artifact_type = Some(SIGNATURE_TYPE.to_owned());
        Self { manifest, descriptor }
    }
}

/// True if a manifest belongs to a signature artifact.
pub(crate) fn is_signature(manifest: &Manifest) -> bool {
    manifest.artifact_type.as_deref() == Some(SIGNATURE_TYPE)
}

/// Returns the descriptor of the armored signature in a signature's manifest.
///
/// # Errors
///
/// Fails if the subject isn't `signed`, or if the manifest doesn't have exactly one small layer.
pub(crate) fn layer<'a>(manifest: &'a Manifest, signed: &Digest) -> Result<&'a Descriptor, ImageError> {
    if manifest.subject.as_ref().map(|s| &s.digest) != Some(signed) {
        return Err(ImageError::SignatureOfOther);
    }
    match manifest.layers.as_slice() {
        [layer] if layer.size <= MAX_SIGNATURE as u64 => Ok(layer),
        [_] => Err(ImageError::SignatureTooLarge),
        _ => Err(ImageError::SignatureShape),
    }
}
