//! Components that are built into the program.

use std::borrow::Cow;
use std::io;

/// A component that is built into the program. Most of it is code, which is only needed if the cache has no compiled
/// version.
#[derive(Debug, Clone, Copy)]
pub struct Own {
    /// The component without its code: imports, exports and the manifest.
    pub outline: &'static [u8],
    /// The whole component, deflated.
    pub deflated: &'static [u8],
    /// The size of the whole component in bytes.
    pub size: usize,
    /// The SHA-256 of the whole component in lower-case hex.
    pub sha256: &'static str,
}

impl Own {
    /// Decompresses the whole component.
    ///
    /// # Errors
    ///
    /// Fails if the program's executable is damaged.
    pub fn inflate(&self) -> io::Result<Vec<u8>> {
        let inflated = miniz_oxide::inflate::decompress_to_vec_with_limit(self.deflated, self.size);
        inflated.map_err(|error| io::Error::other(format!("this program is damaged: {error}")))
    }
}

/// The origin of a component's bytes.
pub(crate) enum Source {
    Given(Cow<'static, [u8]>),
    Own(Own),
}

impl Source {
    /// Returns the bytes of the component.
    ///
    /// # Errors
    ///
    /// Fails if the program's executable is damaged.
    pub(crate) fn bytes(&self) -> io::Result<Cow<'_, [u8]>> {
        match self {
            Self::Given(bytes) => Ok(Cow::Borrowed(bytes)),
            Self::Own(own) => own.inflate().map(Cow::Owned),
        }
    }
}
