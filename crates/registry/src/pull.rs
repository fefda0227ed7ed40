//! From a source to the bytes of its component.

use std::fmt;

use bytes::Bytes;
use model::{
    Code,
    id::Digest,
    problem::Problem,
    remote::{Reference, Remote},
    signature::Signature,
};
use reqwest::Url;
use serde_json::Value;

use crate::{
    cache,
    limits::DOCUMENT_BYTES_MAX,
    manifest::{Descriptor, Manifest},
    repository::Repository,
    signatures,
    transfer::{self, Progress, Result, SILENT, failure},
};

/// The layer, or in old artifacts the config, that describes a Spin app.
const SPIN_APP_TYPE: &str = "application/vnd.fermyon.spin.application.v1+config";

/// A component, and where it came from.
#[derive(Debug)]
pub struct Fetched {
    pub bytes: Bytes,
    /// The source with the digest that it has now.
    pub pinned: Remote,
    /// Of a source in a registry.
    pub image: Option<Image>,
}

/// What a reference names at one moment.
pub struct Image {
    /// The reference with the digest of its manifest.
    pub pinned: Reference,
    repository: Repository,
    /// The manifest, after its index if there is one.
    manifests: Vec<Manifest>,
}

/// Makes no request for a source with a digest that is cached.
///
/// # Errors
/// E0214 if it cannot be fetched, E0209 for wrong bytes, E0208 for more than `bytes_max`, E0201 for an image without a component.
pub async fn fetch(remote: &Remote, bytes_max: u64, progress: Progress<'_>) -> Result<Fetched> {
    match remote {
        Remote::Oci(reference) => {
            let mut image = Image::resolve(reference).await?;
            let layer = image.component().await?;
            let bytes = image.layer(layer, bytes_max, progress).await?;
            Ok(Fetched { bytes, pinned: Remote::Oci(image.pinned.clone()), image: Some(image) })
        }
        Remote::Web { url, digest } => {
            let bytes = match digest.and_then(cache::get) {
                Some(bytes) => bytes,
                None => download(remote, url, *digest, bytes_max, progress).await?,
            };
            let pinned = Remote::Web { url: url.clone(), digest: digest.or_else(|| Some(Digest::of(&bytes))) };
            Ok(Fetched { bytes, pinned, image: None })
        }
    }
}

async fn download(remote: &Remote, url: &str, digest: Option<Digest>, bytes_max: u64, progress: Progress<'_>) -> Result<Bytes> {
    let url = Url::parse(url).map_err(|error| failure(format!("{remote} is not a valid URL: {error}"), "write https://HOST/FILE"))?;
    let host = url.authority().to_owned();
    let response = transfer::send(transfer::client(&host, false)?.get(url), &host, bytes_max).await?;
    if !response.status().is_success() {
        return Err(failure(format!("{remote} answers {}", response.status()), "check the URL; it must work without a login"));
    }
    let bytes = transfer::read(response, &host, bytes_max, progress).await?.ok_or_else(|| too_large(remote, bytes_max))?;
    let Some(digest) = digest else { return Ok(bytes) };
    let help = "the file has changed or is damaged: restore it on the server, or correct the digest after `@`";
    transfer::verified(Some(bytes), digest, &host, help).inspect(|bytes| cache::put(digest, bytes))
}

fn too_large(source: &impl fmt::Display, bytes_max: u64) -> Box<Problem> {
    let message = format!("{source} has a file of more than {} MiB", bytes_max >> 20);
    Problem::new(Code::E0208, message).help("strip debug information: `wasm-tools strip x.wasm -o y.wasm`").into()
}

impl Image {
    /// # Errors
    /// E0214 if the registry does not give its manifest.
    pub async fn resolve(reference: &Reference) -> Result<Self> {
        let mut repository = Repository::new(reference, false)?;
        let missing = |version: &str| {
            let message = format!("{} has no {version} of {}", reference.host, reference.repository);
            failure(message, "check the name and the tag; `shoal push` publishes a component")
        };
        let version = reference.version();
        let top = repository.manifest(&version).await?.ok_or_else(|| missing(&format!("`{version}`")))?;
        let pinned = Reference { digest: Some(top.digest()), ..reference.clone() };
        let is_for_wasm = |entry: &&Descriptor| entry.platform.as_ref().is_none_or(|platform| platform.architecture.starts_with("wasm"));
        let inner = top.manifests.iter().flatten().find(is_for_wasm).map(|entry| entry.digest.to_string());
        let mut manifests = vec![top];
        if let Some(digest) = inner {
            manifests.push(repository.manifest(&digest).await?.ok_or_else(|| missing(&digest))?);
        }
        Ok(Self { pinned, repository, manifests })
    }

    fn manifest(&self) -> &Manifest {
        self.manifests.last().expect("there is at least one")
    }

    /// The locked app, if this is a Spin app.
    ///
    /// # Errors
    /// It cannot be fetched.
    pub async fn spin_app(&mut self) -> Result<Option<Value>> {
        let manifest = self.manifest();
        let mut blobs = manifest.layers().iter().chain(&manifest.config);
        let Some(blob) = blobs.find(|blob| blob.media_type == SPIN_APP_TYPE).cloned() else { return Ok(None) };
        if blob.size > DOCUMENT_BYTES_MAX {
            return Err(too_large(&self.pinned, DOCUMENT_BYTES_MAX));
        }
        let app = serde_json::from_slice(&self.repository.blob(&blob, SILENT).await?);
        app.map_err(|error| failure(format!("the Spin app in {} is damaged: {error}", self.pinned), "push it again"))
    }

    /// The digest of the layer that is the component.
    async fn component(&mut self) -> Result<Digest> {
        let app = self.spin_app().await?.unwrap_or_default();
        let shown = Reference { digest: None, component: None, ..self.pinned.clone() };
        let of_spin = |one: &Value| Some((one["id"].as_str()?.to_owned(), one["source"]["digest"].as_str()?.parse::<Digest>().ok()?));
        let named: Vec<_> = app["components"].as_array().into_iter().flatten().filter_map(of_spin).collect();
        let layers: Vec<Digest> = self.manifest().layers().iter().filter(|layer| layer.is_wasm()).map(|layer| layer.digest).collect();
        let found = match (&self.pinned.component, &layers[..]) {
            (Some(wanted), _) => named.iter().find(|(name, _)| name == wanted).map(|(_, digest)| *digest),
            (None, [only]) => Some(*only),
            (None, _) => None,
        };
        found.ok_or_else(|| {
            let names = named.iter().map(|(name, _)| format!("#{name}")).collect::<Vec<_>>().join(", ");
            let (fault, help) = match layers.len() {
                _ if !named.is_empty() => {
                    ("is a Spin app", format!("end the reference with one of {names}; `shoal apply {shown}` runs all"))
                }
                0 => (
                    "is a container image or another artifact, and has no component",
                    "publish the .wasm file with `shoal push`".to_owned(),
                ),
                1 => ("is not a Spin app", "remove `#` and the name after it".to_owned()),
                _ => ("has several Wasm files", "publish each one with `shoal push`".to_owned()),
            };
            Problem::new(Code::E0201, format!("{shown} {fault}")).help(help).into()
        })
    }

    /// # Errors
    /// There is no such layer, it has more than `bytes_max`, or it cannot be fetched.
    pub async fn layer(&mut self, digest: Digest, bytes_max: u64, progress: Progress<'_>) -> Result<Bytes> {
        let Some(layer) = self.manifest().layers().iter().find(|layer| layer.digest == digest).cloned() else {
            let message = format!("{} has no layer {}; its files may be in archives, which are not read", self.pinned, digest.short());
            return Err(Problem::new(Code::E0215, message).help("apply the app from its spin.toml").into());
        };
        if layer.size > bytes_max {
            return Err(too_large(&self.pinned, bytes_max));
        }
        self.repository.blob(&layer, progress).await
    }

    /// Its cosign signatures, unverified.
    ///
    /// # Errors
    /// The registry fails to answer.
    pub async fn signatures(&mut self) -> Result<Vec<Signature>> {
        let mut found = Vec::new();
        for first in 0..self.manifests.len() {
            found.extend(signatures::of(&mut self.repository, &self.manifests[first..]).await?);
        }
        cache::put(self.signatures_key(), &serde_json::to_vec(&found).expect("a signature has string keys only"));
        Ok(found)
    }

    /// What [`Self::signatures`] has last found on this machine.
    pub fn cached_signatures(&self) -> Vec<Signature> {
        cache::get_unchecked(self.signatures_key()).and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default()
    }

    /// Whether the last request got no answer at all.
    pub fn is_unreachable(&self) -> bool {
        self.repository.is_unreachable
    }

    fn signatures_key(&self) -> Digest {
        Digest::of(format!("signatures of {}", Reference { tag: None, component: None, ..self.pinned.clone() }).as_bytes())
    }
}

/// Without the login.
impl fmt::Debug for Image {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Image").field("pinned", &self.pinned).finish_non_exhaustive()
    }
}
