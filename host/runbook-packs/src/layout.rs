//! Reads and writes an OCI image layout: `oci-layout`, `index.json` and `blobs/sha256/HEX`, in a directory or a tar
//! file.
//!
//! An image has the same digest in both forms and in a registry. The tar file is reproducible: the same image always
//! gives the same bytes. Input is untrusted. Sizes are checked before anything is read, names in an archive never
//! become paths, links and devices are refused, and each blob is compared with its digest.
//!
//! The `ocidir` crate isn't used because it depends on OpenSSL, which `deny.toml` bans, and on a general tar reader
//! (see the `tar` module).

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, Permissions};
use std::io::{self, BufReader, Read, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;
use serde::Deserialize;

use crate::attached::{self, EMPTY, Index, SignatureArtifact};
use crate::image::{
    Descriptor, Digest, Image, ImageError, MANIFEST_TYPE, MAX_BLOB, MAX_BLOBS, MAX_IMAGE, MAX_IMAGE_MANIFEST,
    MAX_SIGNATURES, Manifest, sanitize,
};
use crate::tar::{self, TarError};

const MARKER: &str = "oci-layout";
const MARKER_TEXT: &[u8] = br#"{"imageLayoutVersion":"1.0.0"}"#;
const INDEX: &str = "index.json";
const BLOBS: &str = "blobs/sha256";

/// The maximum bytes of `oci-layout`, which only holds a version.
const MAX_MARKER: u64 = 4 << 10;

/// The maximum entries of an archive: the blobs, three for each signature, and the fixed files and folders.
const MAX_FILES: usize = MAX_BLOBS + 3 * MAX_SIGNATURES + 8;

/// The maximum bytes of all files in an archive: the image, plus room for its index and signatures.
pub const MAX_ARCHIVE: u64 = (MAX_IMAGE + 8 * MAX_IMAGE_MANIFEST) as u64;

/// The reason why a layout can't be read or written.
#[derive(Debug, thiserror::Error)]
pub enum LayoutError {
    /// An I/O operation failed.
    #[error("{}: {error}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The cause.
        error: io::Error,
    },
    /// The image in the layout is invalid.
    #[error(transparent)]
    Image(#[from] ImageError),
    /// The file isn't a tar archive of plain files.
    #[error(transparent)]
    Tar(#[from] TarError),
    /// A file that every layout needs is missing.
    #[error("it is not an OCI layout: `{0}` is missing")]
    Missing(&'static str),
    /// `oci-layout` or `index.json` can't be parsed.
    #[error("its `{file}` cannot be read: {message}")]
    Shape {
        /// The name of the file.
        file: &'static str,
        /// The reason.
        message: String,
    },
    /// The layout doesn't hold exactly one image. OCI allows any number, but a pack is one.
    #[error("it holds {0} images; a pack is one")]
    NotOne(usize),
    /// The archive has a file that doesn't belong in a layout.
    #[error("it holds `{0}`, which is no part of an OCI layout")]
    Foreign(String),
    /// The archive has the same name twice.
    #[error("it holds `{0}` twice")]
    Twice(String),
    /// The archive is too large.
    #[error("it is larger than {} MiB", MAX_ARCHIVE >> 20)]
    TooLarge,
    /// The path is a link, a device or a pipe.
    #[error("{}: not a plain file", .0.display())]
    NotPlain(PathBuf),
    /// The target directory holds something other than a layout, so it isn't written to.
    #[error("{}: is not empty, and no OCI layout", .0.display())]
    Occupied(PathBuf),
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Marker {
    image_layout_version: String,
}

/// Reads an image from a directory or a tar file.
///
/// # Errors
///
/// Fails if the path can't be read, isn't a layout of exactly one image, or the image is invalid.
pub fn read(path: &Path) -> Result<Image, LayoutError> {
    let found = std::fs::metadata(path).map_err(|error| io_error(path, error))?;
    if found.is_dir() {
        return read_dir(path);
    }
    if !found.is_file() {
        return Err(LayoutError::NotPlain(path.to_owned()));
    }
    read_archive(BufReader::new(File::open(path).map_err(|error| io_error(path, error))?))
}

/// Reads an image from a tar stream.
///
/// # Errors
///
/// Fails if the stream isn't a layout of exactly one image, or the image is invalid.
pub fn read_archive(from: impl Read) -> Result<Image, LayoutError> {
    let (mut marker, mut index, mut blobs) = (None, None, BTreeMap::new());
    let mut total = 0;
    let mut reader = tar::Reader::new(from, MAX_FILES);
    while let Some((name, content)) = reader.next(|name| limit(name, MAX_ARCHIVE - total))? {
        total += content.len() as u64;
        let earlier = match name.as_str() {
            MARKER => marker.replace(content),
            INDEX => index.replace(content),
            _ => blobs.insert(blob_name(&name)?, content),
        };
        if earlier.is_some() {
            return Err(LayoutError::Twice(name));
        }
    }
    check_marker(&marker.ok_or(LayoutError::Missing(MARKER))?)?;
    let index = index.ok_or(LayoutError::Missing(INDEX))?;
    let image = assemble_image(&index, |part, _| {
        blobs.remove(&part.digest).ok_or_else(|| ImageError::Missing(part.digest.clone()).into())
    })?;
    match blobs.into_keys().next() {
        Some(foreign) => Err(ImageError::Foreign(foreign).into()),
        None => Ok(image),
    }
}

/// Returns the size limit for the file with this name, given the bytes that are `left` for the archive.
fn limit(name: &str, left: u64) -> Result<u64, LayoutError> {
    if left == 0 {
        return Err(LayoutError::TooLarge);
    }
    let most = match name {
        MARKER => MAX_MARKER,
        INDEX => MAX_IMAGE_MANIFEST as u64,
        _ => blob_name(name).map(|_| MAX_BLOB as u64)?,
    };
    Ok(most.min(left))
}

fn blob_name(name: &str) -> Result<Digest, LayoutError> {
    let hex = name.strip_prefix(BLOBS).and_then(|rest| rest.strip_prefix('/'));
    hex.and_then(|hex| Digest::parse(&format!("sha256:{hex}")).ok()).ok_or_else(|| LayoutError::Foreign(sanitize(name)))
}

fn read_dir(dir: &Path) -> Result<Image, LayoutError> {
    check_marker(&read_regular_file(&dir.join(MARKER), MAX_MARKER, LayoutError::Missing(MARKER))?)?;
    let index = read_regular_file(&dir.join(INDEX), MAX_IMAGE_MANIFEST as u64, LayoutError::Missing(INDEX))?;
    assemble_image(&index, |part, most| {
        let missing = ImageError::Missing(part.digest.clone()).into();
        read_regular_file(&dir.join(BLOBS).join(part.digest.hex()), most, missing)
    })
}

/// Reads at most `most + 1` bytes of a regular file.
fn read_regular_file(path: &Path, most: u64, missing: LayoutError) -> Result<Vec<u8>, LayoutError> {
    // Don't block on a pipe, and don't follow a link to a device.
    let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC).bits();
    let opened = std::fs::OpenOptions::new().read(true).custom_flags(flags.cast_signed()).open(path);
    let file = match opened {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(missing),
        Err(error) if error.raw_os_error() == Some(rustix::io::Errno::LOOP.raw_os_error()) => {
            return Err(LayoutError::NotPlain(path.to_owned()));
        }
        Err(error) => return Err(io_error(path, error)),
    };
    if !file.metadata().map_err(|error| io_error(path, error))?.is_file() {
        return Err(LayoutError::NotPlain(path.to_owned()));
    }
    let mut content = Vec::new();
    file.take(most + 1).read_to_end(&mut content).map_err(|error| io_error(path, error))?;
    Ok(content)
}

fn check_marker(text: &[u8]) -> Result<(), LayoutError> {
    let marker: Marker = json(MARKER, text)?;
    if marker.image_layout_version.starts_with("1.") {
        return Ok(());
    }
    let message = format!("it is of version `{}`, this program knows 1.0", sanitize(&marker.image_layout_version));
    Err(LayoutError::Shape { file: MARKER, message })
}

fn json<T: serde::de::DeserializeOwned>(file: &'static str, text: &[u8]) -> Result<T, LayoutError> {
    serde_json::from_slice(text).map_err(|error| LayoutError::Shape { file, message: sanitize(&error.to_string()) })
}

/// Assembles an image from the manifests in `index.json`. `fetch` returns the bytes of a blob, and gets the size limit
/// as its second argument.
fn assemble_image(
    index: &[u8],
    mut fetch: impl FnMut(&Descriptor, u64) -> Result<Vec<u8>, LayoutError>,
) -> Result<Image, LayoutError> {
    if index.len() > MAX_IMAGE_MANIFEST {
        return Err(LayoutError::Shape { file: INDEX, message: "it is too large".to_owned() });
    }
    let index: Index = json(INDEX, index)?;
    let mut seen = BTreeSet::new();
    let mut get = |part: &Descriptor, most: usize| -> Result<Option<Vec<u8>>, LayoutError> {
        if !seen.insert(part.digest.clone()) {
            return Ok(None);
        }
        let bytes = fetch(part, part.size.min(most as u64))?;
        part.check(&bytes)?;
        Ok(Some(bytes))
    };

    let (mut packs, mut signatures) = (Vec::new(), Vec::new());
    if index.manifests.len() > MAX_SIGNATURES + 1 {
        return Err(ImageError::TooManySignatures.into());
    }
    for named in &index.manifests {
        if named.media_type != MANIFEST_TYPE {
            return Err(ImageError::ManifestType(sanitize(&named.media_type)).into());
        }
        if named.size > MAX_IMAGE_MANIFEST as u64 {
            return Err(ImageError::ManifestTooLarge.into());
        }
        let Some(bytes) = get(named, MAX_IMAGE_MANIFEST)? else { continue };
        let manifest = Manifest::parse(&bytes)?;
        // Use the type in the manifest, which is signed. The index isn't.
        if attached::is_signature(&manifest) { signatures.push(manifest) } else { packs.push((bytes, manifest)) }
    }

    let count = packs.len();
    let (Some((bytes, manifest)), 1) = (packs.pop(), count) else { return Err(LayoutError::NotOne(count)) };

    let mut image = Image { manifest: bytes, ..Image::default() };
    for part in manifest.parts() {
        if let Some(bytes) = get(part, MAX_BLOB)? {
            image.blobs.insert(part.digest.clone(), bytes);
        }
    }

    let digest = image.digest();
    for signature in signatures {
        let layer = attached::layer(&signature, &digest)?;
        get(&signature.config, EMPTY.len())?;
        image.signatures.extend(get(layer, crate::image::MAX_SIGNATURE)?);
    }

    // This also checks the sizes in descriptors that repeat a digest.
    image.check()?;
    Ok(image)
}

/// The name and content of a file.
type NamedFile<'a> = (String, Cow<'a, [u8]>);

/// Returns the files of an image's layout in a fixed order. Signatures are sorted, since their order means nothing.
fn files(image: &Image) -> Result<Vec<NamedFile<'_>>, LayoutError> {
    let manifest = image.check()?;
    let mut named = Descriptor::of(MANIFEST_TYPE, &image.manifest);
    named.artifact_type = manifest.artifact_type;
    let mut index = Index::new(vec![named.clone()]);
    let mut blobs: BTreeMap<Digest, Cow<'_, [u8]>> =
        image.blobs.iter().map(|(digest, bytes)| (digest.clone(), Cow::from(bytes))).collect();
    blobs.insert(named.digest, Cow::from(&image.manifest));
    let signatures: BTreeSet<&Vec<u8>> = image.signatures.iter().collect();
    for signature in signatures {
        let attached = SignatureArtifact::new(signature, &image.manifest);
        blobs.insert(Digest::of(EMPTY), Cow::from(EMPTY));
        blobs.insert(Digest::of(signature), Cow::from(signature));
        blobs.insert(attached.descriptor.digest.clone(), attached.manifest.into());
        index.manifests.push(attached.descriptor);
    }
    let index =
        serde_json::to_vec(&index).map_err(|error| LayoutError::Shape { file: INDEX, message: error.to_string() })?;
    let fixed = [(MARKER.to_owned(), Cow::from(MARKER_TEXT)), (INDEX.to_owned(), Cow::from(index))];
    let blobs = blobs.into_iter().map(|(digest, bytes)| (format!("{BLOBS}/{}", digest.hex()), bytes));
    Ok(fixed.into_iter().chain(blobs).collect())
}

/// Returns an image as the bytes of a tar file.
///
/// # Errors
///
/// Fails if the image is invalid.
pub fn archive(image: &Image) -> Result<Vec<u8>, LayoutError> {
    let mut out = Vec::new();
    for (name, content) in files(image)? {
        tar::append(&mut out, &name, &content);
    }
    tar::finish(&mut out);
    Ok(out)
}

/// Writes an image as a tar file. An existing file is replaced atomically.
///
/// # Errors
///
/// Fails if the image is invalid, or the file can't be written.
pub fn write_file(image: &Image, path: &Path) -> Result<(), LayoutError> {
    write_atomically(path, &archive(image)?)
}

/// Writes an image to a directory that is new, empty, or holds a layout. Afterwards the index names only this image;
/// blobs of an earlier one remain unreferenced.
///
/// # Errors
///
/// Fails if the image is invalid, or the directory holds something else or can't be written.
pub fn write_dir(image: &Image, dir: &Path) -> Result<(), LayoutError> {
    let mut files = files(image)?;
    std::fs::create_dir_all(dir).map_err(|error| io_error(dir, error))?;
    let occupied = std::fs::read_dir(dir).map_err(|error| io_error(dir, error))?.next().is_some();
    if occupied && !dir.join(MARKER).is_file() {
        return Err(LayoutError::Occupied(dir.to_owned()));
    }
    let blobs = dir.join(BLOBS);
    std::fs::create_dir_all(&blobs).map_err(|error| io_error(&blobs, error))?;
    // Write the index last, so that everything it names already exists.
    files.sort_by_key(|(name, _)| name == INDEX);
    files.iter().try_for_each(|(name, content)| write_atomically(&dir.join(name), content))
}

fn write_atomically(path: &Path, content: &[u8]) -> Result<(), LayoutError> {
    let folder = match path.parent() {
        Some(parent) if !parent.is_empty() => parent,
        _ => Path::new("."),
    };
    // Use the same permissions as for any other new file of this user.
    let mut builder = tempfile::Builder::new();
    builder.permissions(Permissions::from_mode(0o666));
    let written = builder.tempfile_in(folder).and_then(|mut file| {
        file.write_all(content)?;
        file.as_file().sync_all()?;
        file.persist(path).map_err(|failed| failed.error)
    });
    written.map(drop).map_err(|error| io_error(path, error))
}

fn io_error(path: &Path, error: io::Error) -> LayoutError {
    LayoutError::Io { path: path.to_owned(), error }
}
