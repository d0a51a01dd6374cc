//! Pushes and pulls images and their signatures.

use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_TYPE, LINK, LOCATION};
use http::{HeaderName, Method, Response, StatusCode};
use hyper::body::Incoming;

use super::auth::Credentials;
use super::error::{RegistryError, Why};
use super::http::{MAX_SMALL_BODY, Options, RegistryHttp, RegistryRequest};
use super::reference::Reference;
use crate::attached::{self, EMPTY, INDEX_TYPE, Index, SignatureArtifact};
use crate::image::{
    Descriptor, Digest, Image, MANIFEST_TYPE, MAX_IMAGE_MANIFEST, MAX_SIGNATURES, Manifest, SIGNATURE_TYPE, sanitize,
};

/// The maximum number of manifests in a pack's list of referrers. Most of them may be other people's.
const MAX_REFERRERS: usize = 500;

/// The maximum number of pages in that list.
const MAX_PAGES: usize = 50;

/// The `Accept` header for manifests. It also lists types that are then refused by name, because a registry gives no
/// useful error if the client doesn't accept the stored type.
const MANIFESTS: &str = "application/vnd.oci.image.manifest.v1+json, application/vnd.oci.image.index.v1+json, \
                         application/vnd.docker.distribution.manifest.v2+json, \
                         application/vnd.docker.distribution.manifest.list.v2+json";

const DIGEST: HeaderName = HeaderName::from_static("docker-content-digest");

/// A registry sets this header in its response to a manifest with a `subject` if it maintains the list of referrers
/// itself.
const SUBJECT: HeaderName = HeaderName::from_static("oci-subject");

/// A client for one repository of a registry.
pub struct Client {
    http: RegistryHttp,
    place: Reference,
}

/// The result of a push.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pushed {
    /// The digest of the image.
    pub digest: Digest,
    /// The number of uploaded blobs.
    pub sent: usize,
    /// The number of blobs that the registry already had.
    pub there: usize,
}

impl Client {
    /// Creates a client for the repository of a reference, with access to push or only to pull.
    ///
    /// # Errors
    ///
    /// Fails if TLS can't be set up.
    pub fn new(place: &Reference, push: bool, options: Options) -> Result<Self, RegistryError> {
        let scope = format!("repository:{}:{}", place.name, if push { "pull,push" } else { "pull" });
        let http =
            RegistryHttp::new(place, scope, options).map_err(|why| registry_error(place, "the registry", why))?;
        Ok(Self { http, place: place.clone() })
    }

    /// True if a registry has an image, or a multi-platform index of images. Nothing is downloaded.
    ///
    /// # Errors
    ///
    /// Fails if the registry doesn't answer, or gives no clear answer.
    pub async fn has(place: &Reference, options: Options) -> Result<bool, RegistryError> {
        let found = Self::new(place, false, options.clone())?.exists().await;
        let has_no_tls = matches!(found, Err(Why::Connect(_) | Why::Broken(_))) && !options.plain_http;
        let found = if has_no_tls {
            // Home registries often have no TLS. Retry over plain HTTP, but without credentials.
            let plain = Options { plain_http: true, credentials: Credentials::default(), ..options };
            Self::new(place, false, plain)?.exists().await.or(found)
        } else {
            found
        };
        found.map_err(|why| registry_error(place, &format!("the manifest of {}", place.name), why))
    }

    async fn exists(&mut self) -> Result<bool, Why> {
        let at = self.place.at().ok_or(Why::Which)?;
        let path = self.path(&format!("manifests/{at}"));
        let mut answer = self.send(Method::HEAD, &path, &[(ACCEPT, MANIFESTS)], Bytes::new()).await?;
        if !is_manifest(&answer) {
            // Not every registry supports `HEAD`, and a response without a body can't give a reason.
            answer = self.send(Method::GET, &path, &[(ACCEPT, MANIFESTS)], Bytes::new()).await?;
        }
        match answer.status() {
            StatusCode::OK if is_manifest(&answer) => Ok(true),
            StatusCode::OK => Err(Why::MediaType(sanitize(&media_type(&answer)))),
            StatusCode::NOT_FOUND => {
                let text = self.http.body(answer, MAX_SMALL_BODY).await?;
                let answer: serde_json::Value = serde_json::from_slice(&text).unwrap_or_default();
                // A proxy also answers 404 while its registry is down, so require a registry's error body.
                let is_its_own = answer.pointer("/errors/0/code").is_some();
                if is_its_own { Ok(false) } else { Err(Why::Status { status: 404, said: String::new() }) }
            }
            _ => Err(self.http.failure(answer).await),
        }
    }

    /// Lists the tags of the repository. One that doesn't exist has none.
    ///
    /// # Errors
    ///
    /// Fails if the registry doesn't give the whole list.
    pub async fn tags(&mut self) -> Result<Vec<String>, RegistryError> {
        self.list_tags().await.map_err(|why| registry_error(&self.place, "the list of versions", why))
    }

    async fn list_tags(&mut self) -> Result<Vec<String>, Why> {
        #[derive(serde::Deserialize)]
        struct Page {
            tags: Option<Vec<String>>,
        }
        let (mut path, mut tags) = (self.path("tags/list"), Vec::new());
        for _ in 0..MAX_PAGES {
            let answer = self.send(Method::GET, &path, &[], Bytes::new()).await?;
            match answer.status() {
                StatusCode::OK => {}
                StatusCode::NOT_FOUND if tags.is_empty() => return Ok(tags),
                _ => return Err(self.http.failure(answer).await),
            }
            let next = next_page(&answer);
            let text = self.http.body(answer, MAX_IMAGE_MANIFEST as u64).await?;
            let page: Page = serde_json::from_slice(&text).map_err(|_| Why::MediaType("no list of tags".to_owned()))?;
            tags.extend(page.tags.unwrap_or_default());
            let Some(next) = next else { return Ok(tags) };
            path = next;
        }
        Err(Why::Redirect(format!("to more than {MAX_PAGES} pages")))
    }

    /// Downloads the image and its signatures. All content is compared with its digest, but the signatures aren't
    /// verified.
    ///
    /// # Errors
    ///
    /// Fails if the image is missing, or doesn't match its digest.
    pub async fn pull(&mut self) -> Result<Image, RegistryError> {
        let what = format!("the manifest of {}", self.named());
        let manifest = self.pull_manifest().await.map_err(|why| registry_error(&self.place, &what, why))?;
        let read = Manifest::parse(&manifest).map_err(|why| registry_error(&self.place, &what, why.into()))?;
        let mut image = Image { manifest, ..Image::default() };
        for part in read.parts() {
            if !image.blobs.contains_key(&part.digest) {
                let bytes = self.blob(part).await?;
                image.blobs.insert(part.digest.clone(), bytes);
            }
        }
        image.signatures = self.signatures(&image.digest()).await?;
        image.check().map_err(|why| registry_error(&self.place, "the pack", why.into()))?;
        Ok(image)
    }

    /// Uploads the image, then its signatures, and moves the tag last. Blobs that the registry has aren't sent again.
    ///
    /// # Errors
    ///
    /// Fails if the image is invalid, or the registry rejects it.
    pub async fn push(&mut self, image: &Image) -> Result<Pushed, RegistryError> {
        let digest = image.digest();
        if let Some(wanted) = self.place.digest.clone().filter(|wanted| *wanted != digest) {
            return Err(registry_error(&self.place, "the pack", Why::Digest { wanted, found: digest }));
        }
        let manifest = image.check().map_err(|why| registry_error(&self.place, "the pack", why.into()))?;
        let mut pushed = Pushed { digest: digest.clone(), sent: 0, there: 0 };
        let attached: Vec<(&[u8], SignatureArtifact)> =
            image.signatures.iter().map(|s| (s.as_slice(), SignatureArtifact::new(s, &image.manifest))).collect();

        for part in manifest.parts() {
            let bytes = image.blobs.get(&part.digest).map(Vec::as_slice).unwrap_or_default();
            self.push_blob(bytes, &mut pushed).await?;
        }
        // Upload the signatures before the tag, so that whoever pulls by the tag finds them at once.
        let mut listed = true;
        self.put_manifest(&image.manifest, digest.as_str(), MANIFEST_TYPE).await?;

        for (signature, attached) in &attached {
            self.push_blob(EMPTY, &mut pushed).await?;
            self.push_blob(signature, &mut pushed).await?;
            let at = attached.descriptor.digest.as_str();
            listed &= self.put_manifest(&attached.manifest, at, MANIFEST_TYPE).await?;
        }

        if !listed {
            self.add_fallback_referrers(&digest, attached.into_iter().map(|(_, attached)| attached.descriptor)).await?;
        }
        if let Some(tag) = self.place.tag.clone() {
            self.put_manifest(&image.manifest, &tag, MANIFEST_TYPE).await?;
        }
        Ok(pushed)
    }

    fn named(&self) -> String {
        format!("{}:{}", self.place.name, self.place.at().unwrap_or_default())
    }

    async fn pull_manifest(&mut self) -> Result<Vec<u8>, Why> {
        let Some(at) = self.place.at().map(str::to_owned) else { return Err(Why::Which) };
        let wanted = self.place.digest.clone();
        self.manifest(&at, MANIFEST_TYPE, wanted.as_ref()).await
    }

    /// Downloads a manifest, and checks its media type and digest.
    async fn manifest(&mut self, at: &str, kind: &str, wanted: Option<&Digest>) -> Result<Vec<u8>, Why> {
        let answer = self.get(&format!("manifests/{at}"), MANIFESTS).await?;
        if answer.status() != StatusCode::OK {
            return Err(self.http.failure(answer).await);
        }
        let found = media_type(&answer);
        if found != kind {
            return Err(Why::MediaType(sanitize(&found)));
        }
        let header = header(&answer, &DIGEST);
        let bytes = self.http.body(answer, MAX_IMAGE_MANIFEST as u64).await?;
        let found = Digest::of(&bytes);
        if let Some(wanted) = wanted.filter(|wanted| **wanted != found) {
            return Err(Why::Digest { wanted: wanted.clone(), found });
        }
        match header.filter(|header| header != found.as_str()) {
            Some(header) => Err(Why::Header { said: sanitize(&header), found }),
            None => Ok(bytes),
        }
    }

    async fn blob(&mut self, part: &Descriptor) -> Result<Vec<u8>, RegistryError> {
        let what = format!("the part {} of {}", part.digest, self.named());
        let fetched = self.blob_bytes(part).await;
        fetched.map_err(|why| registry_error(&self.place, &what, why))
    }

    async fn blob_bytes(&mut self, part: &Descriptor) -> Result<Vec<u8>, Why> {
        let answer = self.get(&format!("blobs/{}", part.digest), "*/*").await?;
        if answer.status() != StatusCode::OK {
            return Err(self.http.failure(answer).await);
        }
        let bytes = self.http.body(answer, part.size).await?;
        let found = Digest::of(&bytes);
        if found != part.digest {
            return Err(Why::Digest { wanted: part.digest.clone(), found });
        }
        part.check(&bytes)?;
        Ok(bytes)
    }

    /// Downloads the signatures of a manifest.
    async fn signatures(&mut self, signed: &Digest) -> Result<Vec<Vec<u8>>, RegistryError> {
        let list = self.referrers(signed).await;
        let list = list.map_err(|why| registry_error(&self.place, "the list of signatures", why))?;
        let signatures = list.iter().filter(|named| named.artifact_type.as_deref() == Some(SIGNATURE_TYPE));
        let mut found = Vec::new();
        for (i, named) in signatures.enumerate() {
            let what = format!("the signature {}", named.digest);
            if i == MAX_SIGNATURES {
                let why = crate::image::ImageError::TooManySignatures;
                return Err(registry_error(&self.place, "the list of signatures", why.into()));
            }
            let manifest = self.manifest(named.digest.as_str(), MANIFEST_TYPE, Some(&named.digest)).await;
            let layer = manifest.and_then(|bytes| {
                let manifest = Manifest::parse(&bytes)?;
                Ok(attached::layer(&manifest, signed)?.clone())
            });
            let layer = layer.map_err(|why| registry_error(&self.place, &what, why))?;
            found.push(self.blob(&layer).await?);
        }
        found.sort();
        found.dedup();
        Ok(found)
    }

    /// Lists the referrers of a manifest, page by page through the OCI 1.1 API. For older registries, it reads the
    /// fallback tag.
    async fn referrers(&mut self, to: &Digest) -> Result<Vec<Descriptor>, Why> {
        let kind = super::auth::escape(SIGNATURE_TYPE);
        let mut at = self.path(&format!("referrers/{to}?artifactType={kind}"));
        let mut found = Vec::new();
        for page in 0..MAX_PAGES {
            let answer = self.send(Method::GET, &at, &[(ACCEPT, INDEX_TYPE)], Bytes::new()).await?;
            match answer.status() {
                StatusCode::OK if media_type(&answer) == INDEX_TYPE => {
                    let next = next_page(&answer);
                    found.extend(read_index(&self.http.body(answer, MAX_IMAGE_MANIFEST as u64).await?)?);
                    if found.len() > MAX_REFERRERS {
                        return Err(too_many_referrers());
                    }
                    match next {
                        Some(next) => at = next,
                        None => return Ok(found),
                    }
                }
                // An incomplete list could hide signatures.
                status if page > 0 || status.is_server_error() || status == StatusCode::UNAUTHORIZED => {
                    return Err(self.http.failure(answer).await);
                }
                _ => return self.fallback_referrers(to).await,
            }
        }
        Err(Why::Referrers(format!("it has more than {MAX_PAGES} pages")))
    }

    /// Reads the referrers from the fallback tag. The list is empty if the tag doesn't exist.
    async fn fallback_referrers(&mut self, to: &Digest) -> Result<Vec<Descriptor>, Why> {
        match self.manifest(&fallback_tag(to), INDEX_TYPE, None).await {
            Ok(bytes) => read_index(&bytes),
            // Another media type under this tag isn't a list. GitLab returns the pack itself.
            Err(Why::NotFound | Why::MediaType(_)) => Ok(Vec::new()),
            Err(why) => Err(why),
        }
    }

    /// Adds referrers to the fallback tag. One of two concurrent updates can get lost, since the API has no way to
    /// prevent that.
    async fn add_fallback_referrers(
        &mut self,
        to: &Digest,
        new: impl Iterator<Item = Descriptor>,
    ) -> Result<(), RegistryError> {
        let listed = self.fallback_referrers(to).await;
        let mut manifests = listed.map_err(|why| registry_error(&self.place, "the list of signatures", why))?;
        let before = manifests.len();
        for named in new {
            if manifests.iter().all(|there| there.digest != named.digest) {
                manifests.push(named);
            }
        }
        if manifests.len() == before {
            return Ok(());
        }
        let bytes = serde_json::to_vec(&Index::new(manifests))
            .map_err(|e| registry_error(&self.place, "the list of signatures", Why::Referrers(e.to_string())))?;
        self.put_manifest(&bytes, &fallback_tag(to), INDEX_TYPE).await.map(drop)
    }

    async fn push_blob(&mut self, bytes: &[u8], pushed: &mut Pushed) -> Result<(), RegistryError> {
        let digest = Digest::of(bytes);
        match self.push_bytes(bytes, &digest).await {
            Ok(true) => pushed.sent += 1,
            Ok(false) => pushed.there += 1,
            Err(why) => return Err(registry_error(&self.place, &format!("the part {digest}"), why)),
        }
        Ok(())
    }

    /// Uploads a blob unless the registry has it. Returns true if it was uploaded.
    async fn push_bytes(&mut self, bytes: &[u8], digest: &Digest) -> Result<bool, Why> {
        let there = self.send(Method::HEAD, &self.path(&format!("blobs/{digest}")), &[], Bytes::new()).await?;
        match there.status() {
            StatusCode::OK => return Ok(false),
            StatusCode::NOT_FOUND => {}
            _ => return Err(self.http.failure(there).await),
        }
        let begun = self.send(Method::POST, &self.path("blobs/uploads/"), &[], Bytes::new()).await?;
        let Some(location) = header(&begun, &LOCATION).filter(|_| begun.status() == StatusCode::ACCEPTED) else {
            return Err(self.http.failure(begun).await);
        };
        let join = if location.contains('?') { '&' } else { '?' };
        let to = format!("{location}{join}digest={digest}");
        let body = Bytes::copy_from_slice(bytes);
        let done = self.send(Method::PUT, &to, &[(CONTENT_TYPE, "application/octet-stream")], body).await?;
        if done.status() == StatusCode::CREATED { Ok(true) } else { Err(self.http.failure(done).await) }
    }

    /// Uploads a manifest. Returns true if the registry itself lists it as a referrer of its subject.
    async fn put_manifest(&mut self, bytes: &[u8], at: &str, kind: &str) -> Result<bool, RegistryError> {
        let what = format!("the manifest {at}");
        let stored = self.put(bytes, at, kind).await;
        stored.map_err(|why| registry_error(&self.place, &what, why))
    }

    async fn put(&mut self, bytes: &[u8], at: &str, kind: &str) -> Result<bool, Why> {
        let path = self.path(&format!("manifests/{at}"));
        let answer = self.send(Method::PUT, &path, &[(CONTENT_TYPE, kind)], Bytes::copy_from_slice(bytes)).await?;
        if answer.status() != StatusCode::CREATED {
            return Err(self.http.failure(answer).await);
        }
        let found = Digest::of(bytes);
        match header(&answer, &DIGEST).filter(|said| said != found.as_str()) {
            Some(header) => Err(Why::Header { said: sanitize(&header), found }),
            None => Ok(answer.headers().contains_key(SUBJECT)),
        }
    }

    async fn get(&mut self, path: &str, accept: &str) -> Result<Response<Incoming>, Why> {
        self.send(Method::GET, &self.path(path), &[(ACCEPT, accept)], Bytes::new()).await
    }

    async fn send(
        &mut self,
        method: Method,
        to: &str,
        headers: &[(HeaderName, &str)],
        body: Bytes,
    ) -> Result<Response<Incoming>, Why> {
        self.http.send(to, &RegistryRequest { method, headers, body }).await
    }

    fn path(&self, rest: &str) -> String {
        format!("/v2/{}/{rest}", self.place.name)
    }
}

fn registry_error(place: &Reference, what: &str, why: Why) -> RegistryError {
    RegistryError { registry: place.registry.clone(), what: what.to_owned(), why }
}

/// True if the response is a manifest, and not the page of a web server that answers every path.
fn is_manifest(answer: &Response<Incoming>) -> bool {
    answer.status() == StatusCode::OK && media_type(answer).starts_with("application/")
}

fn media_type(answer: &Response<Incoming>) -> String {
    let value = header(answer, &CONTENT_TYPE).unwrap_or_default();
    value.split(';').next().unwrap_or_default().trim().to_owned()
}

fn header(answer: &Response<Incoming>, name: &HeaderName) -> Option<String> {
    answer.headers().get(name).map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned())
}

/// Returns the tag under which registries without the referrers API store the list of referrers.
fn fallback_tag(to: &Digest) -> String {
    format!("sha256-{}", to.hex())
}

fn read_index(bytes: &[u8]) -> Result<Vec<Descriptor>, Why> {
    let index: Index = serde_json::from_slice(bytes).map_err(|e| Why::Referrers(sanitize(&e.to_string())))?;
    if index.manifests.len() > MAX_REFERRERS {
        return Err(too_many_referrers());
    }
    Ok(index.manifests)
}

fn too_many_referrers() -> Why {
    Why::Referrers(format!("it names more than {MAX_REFERRERS} manifests"))
}

/// Returns the URL of the next page (RFC 8288): `Link: </v2/bob/zfs/referrers/...>; rel="next"`.
fn next_page(answer: &Response<Incoming>) -> Option<String> {
    let links = answer.headers().get_all(LINK).iter().map(|value| String::from_utf8_lossy(value.as_bytes()));
    links.into_iter().find_map(|text| {
        let mut rest = text.as_ref();
        while let Some((target, more)) = rest.split_once('<').and_then(|(_, link)| link.split_once('>')) {
            let words = more.split(',').next().unwrap_or_default();
            let is_next = |word: &str| matches!(word.trim(), "rel=\"next\"" | "rel=next");
            if words.split(';').any(is_next) {
                return Some(target.to_owned());
            }
            rest = more;
        }
        None
    })
}
