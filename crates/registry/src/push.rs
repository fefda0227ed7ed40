//! Publishes a component as a Wasm OCI artifact, the layout that wkg, wasmCloud and containerd read.

use bytes::Bytes;
use model::{Code, id::Digest, problem::Problem, remote::Reference};
use reqwest::{Method, header};
use serde_json::{Value, json};

use crate::{
    cache,
    manifest::MANIFEST_TYPE,
    repository::{Call, Repository},
    transfer::{self, Result, SILENT},
};

/// What the config of the artifact says about its component.
#[derive(Debug)]
pub struct Interfaces {
    pub imports: Vec<String>,
    pub exports: Vec<String>,
}

/// Returns `reference` with the digest of the manifest, which is the same for the same file.
///
/// # Errors
/// E0214 if the registry refuses it or does not answer, E0209 if it keeps a damaged copy.
pub async fn push(reference: &Reference, file_name: &str, component: Bytes, interfaces: &Interfaces) -> Result<Reference> {
    let mut repository = Repository::new(reference, true)?;
    let mut layer = upload(&mut repository, &reference.host, "application/wasm", component).await?;
    layer["annotations"] = json!({"org.opencontainers.image.title": file_name});
    let config = json!({
        "created": "1970-01-01T00:00:00Z",
        "architecture": "wasm",
        "os": "wasip2",
        "layerDigests": [layer["digest"]],
        "component": {"imports": interfaces.imports, "exports": interfaces.exports},
    });
    let config = upload(&mut repository, &reference.host, "application/vnd.wasm.config.v0+json", config.to_string().into()).await?;
    let manifest = Bytes::from(json!({"schemaVersion": 2, "mediaType": MANIFEST_TYPE, "config": config, "layers": [layer]}).to_string());
    let target = format!("manifests/{}", reference.version());
    let response = repository.send(Call { body: Some((MANIFEST_TYPE, manifest.clone())), ..Call::of(Method::PUT, &target) }).await?;
    repository.succeeded(response).await?;
    cache::put(Digest::of(&manifest), &manifest);
    Ok(Reference { digest: Some(Digest::of(&manifest)), ..reference.clone() })
}

/// Returns the descriptor of `bytes`, which are sent unless the repository has them undamaged.
async fn upload(repository: &mut Repository, host: &str, media_type: &str, bytes: Bytes) -> Result<Value> {
    let (digest, size) = (Digest::of(&bytes), bytes.len() as u64);
    let exists = repository.send(Call::of(Method::HEAD, &format!("blobs/{digest}"))).await?.status().is_success();
    if !exists || is_damaged(repository, host, digest, size).await.unwrap_or(true) {
        let begun = repository.send(Call::of(Method::POST, "blobs/uploads/")).await?;
        let begun = repository.succeeded(begun).await?;
        let mut url = repository.url(begun.headers().get(header::LOCATION).and_then(|value| value.to_str().ok()).unwrap_or_default())?;
        url.query_pairs_mut().append_pair("digest", &digest.to_string());
        let call = Call { method: Method::PUT, target: url.as_str(), body: Some(("application/octet-stream", bytes)), bytes: size };
        let ended = repository.send(call).await?;
        repository.succeeded(ended).await?;
        // Most registries accept the upload and keep the file that they have.
        if exists && is_damaged(repository, host, digest, size).await? {
            let message = format!("{host} has a damaged copy of {}, and keeps it after another upload", digest.short());
            let help = format!("have the blob {digest} deleted from the storage of the registry, then push again");
            return Err(Problem::new(Code::E0209, message).help(help).into());
        }
    }
    Ok(json!({"mediaType": media_type, "digest": digest.to_string(), "size": size}))
}

/// Reads the blob back, since a registry answers `HEAD` without looking at it. `false` if it may not be read.
async fn is_damaged(repository: &mut Repository, host: &str, digest: Digest, size: u64) -> Result<bool> {
    let response = repository.send(Call { bytes: size, ..Call::of(Method::GET, &format!("blobs/{digest}")) }).await?;
    if !response.status().is_success() {
        return Ok(false);
    }
    Ok(transfer::read(response, host, size, SILENT).await?.is_none_or(|stored| Digest::of(&stored) != digest))
}
