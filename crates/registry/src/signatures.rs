//! Finds the signatures that cosign has stored beside a manifest, in both of its formats.

use data_encoding::BASE64;
use model::signature::Signature;
use serde_json::Value;

use crate::{
    limits::{REFERRERS_MAX, SIGNATURE_BYTES_MAX},
    manifest::{Descriptor, Manifest},
    repository::Repository,
    transfer::{Result, SILENT},
};

const BUNDLE_TYPE: &str = "application/vnd.dev.sigstore.bundle";
const SIGNATURE_ANNOTATION: &str = "dev.cosignproject.cosign/signature";

/// The signatures of the first of `manifests`.
pub(crate) async fn of(repository: &mut Repository, manifests: &[Manifest]) -> Result<Vec<Signature>> {
    let texts: Vec<String> = manifests.iter().map(|manifest| manifest.text.clone()).collect();
    let mut found = Vec::new();
    for layer in layers(repository, &manifests[0]).await?.iter().filter(|layer| layer.size <= SIGNATURE_BYTES_MAX) {
        if let Some(signature) = layer.annotation(SIGNATURE_ANNOTATION) {
            let payload = BASE64.encode(&repository.blob(layer, SILENT).await?);
            found.push(Signature { manifests: texts.clone(), payload, payload_type: None, signature: signature.to_owned() });
        } else if layer.media_type.starts_with(BUNDLE_TYPE) {
            let bundle: Value = serde_json::from_slice(&repository.blob(layer, SILENT).await?).unwrap_or_default();
            found.extend(of_envelope(&bundle["dsseEnvelope"], &texts));
        }
    }
    Ok(found)
}

fn of_envelope(envelope: &Value, manifests: &[String]) -> Option<Signature> {
    let text = |value: &Value| value.as_str().map(str::to_owned);
    Some(Signature {
        manifests: manifests.to_vec(),
        payload: text(&envelope["payload"])?,
        payload_type: Some(text(&envelope["payloadType"])?),
        signature: text(&envelope["signatures"][0]["sig"])?,
    })
}

/// The newest layers of everything that refers to `signed`. The `artifactType` of a referrer is often wrong.
async fn layers(repository: &mut Repository, signed: &Manifest) -> Result<Vec<Descriptor>> {
    let (digest, tag) = (signed.digest(), format!("sha256-{}", signed.digest().hex()));
    // Registries without this API refuse it in several ways, and have the index under a tag. A silent one is not asked again.
    let referrers = match repository.document(&format!("referrers/{digest}")).await {
        Ok(Some(index)) => Some(index),
        Err(problem) if repository.is_unreachable => return Err(problem),
        Ok(None) | Err(_) => repository.manifest(&tag).await?,
    };
    let referrers = referrers.and_then(|index| index.manifests).unwrap_or_default();
    let mut layers = Vec::new();
    for version in referrers.iter().rev().take(REFERRERS_MAX).map(|entry| entry.digest.to_string()).chain([format!("{tag}.sig")]) {
        let listed = repository.manifest(&version).await?.and_then(|manifest| manifest.layers).unwrap_or_default();
        layers.extend(listed.into_iter().rev().take(REFERRERS_MAX));
    }
    Ok(layers)
}
