//! Encrypts the old contents that an undo needs, so that only this installation can read them.
//!
//! Old contents may hold secrets. They are encrypted with a key that never leaves the controller's state directory, so
//! a journal can be copied or shown to others. The key also makes fingerprints, which compare inputs without storing
//! them.

use std::io::{Read as _, Write as _};
use std::path::{Path, PathBuf};

use argon2::{Algorithm, Argon2, Params, Version};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;
use ring::rand::{SecureRandom as _, SystemRandom};
use runbook_model::journal::Cipher;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The length of the key in bytes.
const KEY_LEN: usize = 32;

/// The size up to which encrypted data is stored in the journal itself. Larger data goes into a blob file.
const MAX_INLINE: usize = 48 << 10;

/// The memory in KiB, and the passes over it, that Argon2 takes to derive a key: some tenths of a second per guess.
const ARGON2_MEMORY: u32 = 64 << 10;
const ARGON2_PASSES: u32 = 3;

/// The prefix of a reference to a blob.
const BLOB: &str = "blob:";

/// The reason why data can't be encrypted or decrypted.
#[derive(Debug, thiserror::Error)]
pub enum VaultError {
    /// The key, or a blob, cannot be read or written.
    #[error("{path}: {error}", path = .path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        error: std::io::Error,
    },
    /// The key file has the wrong length.
    #[error("{path} is not a key: it must have {KEY_LEN} bytes", path = .0.display())]
    NotAKey(PathBuf),
    /// The data was encrypted by another installation, or is damaged.
    #[error("what was kept cannot be opened: it was kept under another key, or is damaged")]
    Sealed,
    /// The system gives no random bytes.
    #[error("no random bytes")]
    Random,
    /// No key can be derived from the passphrase.
    #[error("no key can be made of the passphrase: is there memory left?")]
    Passphrase,
}

/// Encrypts and decrypts with one key.
pub struct Vault {
    aead: LessSafeKey,
    mac: hmac::Key,
    /// The directory of the blobs. Without one, all data is stored inline.
    blobs: Option<PathBuf>,
}

impl Vault {
    /// Opens the vault of this installation. The file `key` is created if it's missing. Large data goes into `blobs`.
    ///
    /// # Errors
    ///
    /// The key cannot be read or made.
    pub fn open(key: &Path, blobs: PathBuf) -> Result<Self, VaultError> {
        let bytes = match runbook_files::read(key) {
            Ok(bytes) => bytes.try_into().map_err(|_| VaultError::NotAKey(key.to_owned()))?,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => make_key(key)?,
            Err(error) => return Err(VaultError::Io { path: key.to_owned(), error }),
        };
        Self::of(&bytes, Some(blobs))
    }

    /// Creates a vault with a random key that isn't stored, for plans and replays.
    ///
    /// # Errors
    ///
    /// The system gives no random bytes.
    pub fn ephemeral() -> Result<Self, VaultError> {
        Self::of(&random()?, None)
    }

    /// Creates a vault from a passphrase, which works on any computer. The caller stores `salt` in plain text.
    ///
    /// # Errors
    ///
    /// There isn't enough memory to derive the key.
    pub fn with_passphrase(passphrase: &str, salt: &[u8]) -> Result<Self, VaultError> {
        let params = Params::new(ARGON2_MEMORY, ARGON2_PASSES, 1, Some(KEY_LEN)).map_err(|_| VaultError::Passphrase)?;
        let mut key = [0; KEY_LEN];
        Argon2::new(Algorithm::Argon2id, Version::V0x13, params)
            .hash_password_into(passphrase.as_bytes(), salt, &mut key)
            .map_err(|_| VaultError::Passphrase)?;
        Self::of(&key, None)
    }

    fn of(key: &[u8; KEY_LEN], blobs: Option<PathBuf>) -> Result<Self, VaultError> {
        let aead = UnboundKey::new(&CHACHA20_POLY1305, key).map_err(|_| VaultError::Sealed)?;
        // Fingerprints use a derived key, not the one that encrypts.
        let mac = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), b"runbook fingerprints");
        let mac = hmac::Key::new(hmac::HMAC_SHA256, mac.as_ref());
        Ok(Self { aead: LessSafeKey::new(aead), mac, blobs })
    }

    /// Returns a keyed hash in lower-case hex. Without the key, it doesn't help to guess the bytes.
    pub fn fingerprint(&self, bytes: &[u8]) -> String {
        let tag = hmac::sign(&self.mac, bytes);
        tag.as_ref()[..16].iter().fold(String::new(), |hex, byte| hex + &format!("{byte:02x}"))
    }

    /// Encrypts a value. Returns the text for the journal: the encrypted value, or a reference to its blob.
    ///
    /// # Errors
    ///
    /// A blob cannot be written.
    pub fn store<T: Serialize>(&self, value: &T) -> Result<String, VaultError> {
        self.seal(&serde_json::to_vec(value).map_err(|_| VaultError::Sealed)?)
    }

    /// Decrypts a value that [`Vault::store`] has encrypted.
    ///
    /// # Errors
    ///
    /// The value was encrypted with another key, or is damaged.
    pub fn load<T: DeserializeOwned>(&self, kept: &str) -> Result<T, VaultError> {
        serde_json::from_slice(&self.unseal(kept)?).map_err(|_| VaultError::Sealed)
    }

    fn encrypted(&self, plain: &[u8]) -> Result<Vec<u8>, VaultError> {
        let nonce: [u8; NONCE_LEN] = random()?;
        let mut sealed = plain.to_vec();
        self.aead
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut sealed)
            .map_err(|_| VaultError::Sealed)?;
        sealed.splice(0..0, nonce);
        Ok(sealed)
    }

    fn seal(&self, plain: &[u8]) -> Result<String, VaultError> {
        let sealed = self.encrypted(plain)?;
        match &self.blobs {
            Some(folder) if sealed.len() > MAX_INLINE => self.write_blob(folder, plain, &sealed),
            _ => Ok(STANDARD_NO_PAD.encode(&sealed)),
        }
    }

    /// Writes a blob, named by the fingerprint of its content. So equal contents share a blob, and names reveal
    /// nothing.
    fn write_blob(&self, folder: &Path, plain: &[u8], sealed: &[u8]) -> Result<String, VaultError> {
        let name = self.fingerprint(plain);
        let path = folder.join(&name);
        let failed = |error| VaultError::Io { path: path.clone(), error };
        if !path.exists() {
            make_folder(folder).map_err(failed)?;
            write_new(folder, &path, sealed).map_err(failed)?;
        }
        Ok(format!("{BLOB}{name}"))
    }

    fn unseal(&self, kept: &str) -> Result<Vec<u8>, VaultError> {
        let mut bytes = match (kept.strip_prefix(BLOB), &self.blobs) {
            (Some(name), Some(folder)) if name.bytes().all(|b| b.is_ascii_hexdigit()) => {
                let path = folder.join(name);
                runbook_files::read_data(&path).map_err(|error| VaultError::Io { path, error })?
            }
            (Some(_), _) => return Err(VaultError::Sealed),
            (None, _) => STANDARD_NO_PAD.decode(kept).map_err(|_| VaultError::Sealed)?,
        };
        let (nonce, sealed) = bytes.split_at_mut_checked(NONCE_LEN).ok_or(VaultError::Sealed)?;
        let nonce = Nonce::try_assume_unique_for_key(nonce).map_err(|_| VaultError::Sealed)?;
        let plain = self.aead.open_in_place(nonce, Aad::empty(), sealed).map_err(|_| VaultError::Sealed)?;
        Ok(plain.to_vec())
    }
}

impl Cipher for Vault {
    /// Never makes a blob: that would cost each large read two waits for the disk.
    fn encrypt(&self, plain: &[u8]) -> Option<String> {
        self.encrypted(plain).ok().map(|sealed| STANDARD_NO_PAD.encode(sealed))
    }

    fn decrypt(&self, encrypted: &str) -> Option<Vec<u8>> {
        self.unseal(encrypted).ok()
    }
}

fn random<const N: usize>() -> Result<[u8; N], VaultError> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).map_err(|_| VaultError::Random)?;
    Ok(bytes)
}

fn make_folder(folder: &Path) -> std::io::Result<()> {
    use std::os::unix::fs::DirBuilderExt as _;
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(folder)
}

/// Creates the key file. If two processes do so at once, both use the key of the first.
fn make_key(path: &Path) -> Result<[u8; KEY_LEN], VaultError> {
    let failed = |error| VaultError::Io { path: path.to_owned(), error };
    let folder = path.parent().unwrap_or(Path::new("/"));
    make_folder(folder).map_err(failed)?;
    write_new(folder, path, &random::<KEY_LEN>()?).map_err(failed)?;
    let mut key = [0; KEY_LEN];
    std::fs::File::open(path).and_then(|mut file| file.read_exact(&mut key)).map_err(failed)?;
    Ok(key)
}

/// Creates a file atomically and durably. An existing file stays as it is.
fn write_new(folder: &Path, path: &Path, bytes: &[u8]) -> std::io::Result<()> {
    use std::os::unix::fs::OpenOptionsExt as _;
    let nonce: [u8; 8] = random().map_err(std::io::Error::other)?;
    let beside = folder.join(format!(".{:016x}", u64::from_ne_bytes(nonce)));
    let mut file = std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&beside)?;
    let linked = file.write_all(bytes).and_then(|()| file.sync_all()).and_then(|()| std::fs::hard_link(&beside, path));
    std::fs::remove_file(&beside)?;
    match linked {
        Err(error) if error.kind() != std::io::ErrorKind::AlreadyExists => Err(error),
        Ok(()) | Err(_) => std::fs::File::open(folder)?.sync_all(),
    }
}

#[cfg(test)]
mod tests {
    use runbook_model::bytes::Bytes;
    use runbook_model::call::{FilePrior, Prior};

    use super::*;

    fn prior(size: usize) -> Prior {
        Prior::File(FilePrior { content: Some(Bytes(vec![b'x'; size])), ..FilePrior::default() })
    }

    #[test]
    fn what_is_kept_is_read_again_by_this_installation_alone() {
        let folder = tempfile::tempdir().expect("a folder");
        let (key, blobs) = (folder.path().join("state/key"), folder.path().join("run/blobs"));
        for size in [10, 100 << 10] {
            let kept = Vault::open(&key, blobs.clone()).expect("a vault").store(&prior(size)).expect("kept");
            assert_eq!(kept.starts_with(BLOB), size > MAX_INLINE);
            let vault = Vault::open(&key, blobs.clone()).expect("a vault");
            assert_eq!(vault.load::<Prior>(&kept).expect("opens"), prior(size));
            let other = Vault::open(&folder.path().join("other"), blobs.clone()).expect("a vault");
            assert!(matches!(other.load::<Prior>(&kept), Err(VaultError::Sealed)));
        }
        for entry in std::fs::read_dir(&blobs).expect("blobs") {
            let bytes = std::fs::read(entry.expect("a blob").path()).expect("it can be read");
            assert!(!bytes.windows(16).any(|window| window == [b'x'; 16]), "nothing lies there in plain");
        }
        assert!(Vault::open(&key, blobs).expect("a vault").load::<Prior>("blob:../../key").is_err());
    }

    #[test]
    fn a_passphrase_opens_what_it_sealed_on_any_machine() {
        let vault = |passphrase| Vault::with_passphrase(passphrase, b"0123456789abcdef").expect("a vault");
        let sealed = vault("correct horse").store(&prior(100 << 10)).expect("kept");
        assert_eq!(vault("correct horse").load::<Prior>(&sealed).expect("opens"), prior(100 << 10));
        assert!(matches!(vault("correct house").load::<Prior>(&sealed), Err(VaultError::Sealed)));
    }

    #[test]
    fn fingerprints_are_of_the_key_and_the_bytes() {
        let (a, b) = (Vault::ephemeral().expect("a vault"), Vault::ephemeral().expect("a vault"));
        assert_eq!(a.fingerprint(b"x"), a.fingerprint(b"x"));
        assert_ne!(a.fingerprint(b"x"), a.fingerprint(b"y"));
        assert_ne!(a.fingerprint(b"x"), b.fingerprint(b"x"));
    }
}
