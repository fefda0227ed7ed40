//! Refuses components without a cosign signature where the Cluster demands one. Needs no registry: the request has the signed manifests.

use std::collections::BTreeSet;

use api::v1::ErrorDetail;
use data_encoding::BASE64;
use model::{
    Code,
    app::{part_title, source_path},
    id::{Digest, Name},
    manifest::near,
    problem::Problem,
    signature::{Signature, Signer},
};
use ring::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
use serde_json::Value;
use state::State;

use crate::admission::{
    documents::{ValidatedApp, ValidatedRequest},
    limits::SIGNATURES_MAX,
    route_policies::egress_ceiling,
};

/// The statement of `cosign sign`. Attestations have other ones, and admit nothing.
const SIGN_PREDICATE: &str = "https://sigstore.dev/cosign/sign/v1";

/// A signature whose payload names the manifests that came with it.
struct Claim {
    layers: Vec<Digest>,
    message: Vec<u8>,
    signature: Vec<u8>,
}

/// A digest that a kept revision of the app has needs no signature, so that running apps can be changed and undone.
/// An upstream has nothing to sign, so a new target needs an egress ceiling, which only an admin can set.
///
/// # Errors
/// E0440 for every other component that no key of its namespace has signed.
pub fn check(state: &State, request: &ValidatedRequest, signatures: &[Signature]) -> Result<(), ErrorDetail> {
    let signers = state.cluster_spec().signatures;
    if signers.is_empty() {
        return Ok(());
    }
    let claims: Vec<Claim> = signatures.iter().take(SIGNATURES_MAX).filter_map(Claim::of).collect();
    let mut problems = Vec::new();
    for ValidatedApp { document, app, .. } in &request.apps {
        let (id, namespace) = (app.id(), &app.metadata.namespace);
        let keys: Vec<&Signer> = signers.iter().filter(|signer| signer.covers(namespace)).collect();
        let kept = || state.revisions(&id).flat_map(|revision| &revision.frozen.spec.components);
        let is_kept = |digest| state.revisions(&id).flat_map(|revision| revision.frozen.programs()).any(|one| one == digest);
        for (name, component) in app.spec.components.iter().filter(|_| !keys.is_empty()) {
            let mut targets = component.upstream.iter().flat_map(|upstream| &upstream.targets);
            let has_new_target = targets.any(|target| !kept().any(|one| one.is_upstream() && one.egress.contains(target.rule())));
            if has_new_target && egress_ceiling(state, request, namespace).is_none() {
                problems.push((*document, unapproved_upstream(name, namespace)));
            }
            for part in component.parts() {
                let Some(digest) = part.source.digest().filter(|digest| !is_kept(*digest)) else { continue };
                let mut about_it = claims.iter().filter(|claim| claim.layers.contains(&digest)).peekable();
                let is_signed = about_it.peek().is_some();
                if !about_it.any(|claim| keys.iter().any(|key| claim.is_made_by(key))) {
                    problems.push((*document, unsigned(name, part.key, namespace, is_signed)));
                }
            }
        }
    }
    if problems.is_empty() { Ok(()) } else { Err(ErrorDetail::problems(problems)) }
}

/// A warning for each namespace in `signatures` of the Cluster that nothing in `state` uses: a typo there protects nothing.
pub fn unused_namespaces(state: &State) -> Vec<Problem> {
    let listed: BTreeSet<Name> = state.cluster_spec().signatures.into_iter().flat_map(|signer| signer.namespaces).collect();
    let objects = state.configs().map(|one| &one.id).chain(state.secrets().map(|one| &one.id));
    let objects = objects.chain(state.stores().map(|one| &one.id)).chain(state.queues().map(|one| &one.id));
    let objects = objects.chain(state.volumes().map(|one| &one.id));
    let homes = objects.map(|id| &id.namespace).chain(state.apps().map(|app| &app.id.namespace));
    // `default` is there before its first object.
    let known: BTreeSet<&str> = homes.chain(state.namespaces().map(|one| &one.name)).map(Name::as_str).chain(["default"]).collect();
    let warning = |name: &Name| {
        let message = format!("the Cluster requires signatures in namespace `{name}`, which has no objects and no Namespace");
        let help = near(name.as_str(), known.iter().copied()).map_or_else(
            || "correct the name, unless the namespace is meant for later".to_owned(),
            |near| format!("did you mean `{near}`?"),
        );
        Problem::new(Code::E0440, message).at("spec.signatures").help(help)
    };
    listed.iter().filter(|name| !known.contains(name.as_str())).map(warning).collect()
}

fn unsigned(component: &Name, key: Option<&str>, namespace: &Name, is_signed: bool) -> Problem {
    let fault = if is_signed { "is signed with another key" } else { "has no signature" };
    let title = part_title(component, key);
    let message = format!("{title} {fault}, and the Cluster requires a signature by one of its keys in namespace `{namespace}`");
    let help = "`shoal push` it, sign it with `cosign sign --key KEY`, and write its oci:// reference as `source`";
    Problem::new(Code::E0440, message).at(source_path(component, key)).label("not admitted").help(help)
}

fn unapproved_upstream(component: &Name, namespace: &Name) -> Problem {
    let message = format!("component `{component}` is an upstream, and the Cluster requires signatures in namespace `{namespace}`");
    let help = format!("ask an admin to list its targets in `egress.allowed` of the Namespace `{namespace}`");
    Problem::new(Code::E0440, message).at(format!("spec.components.{component}.upstream")).label("cannot be signed").help(help)
}

impl Claim {
    fn of(signature: &Signature) -> Option<Self> {
        let payload = BASE64.decode(signature.payload.as_bytes()).ok()?;
        let statement: Value = serde_json::from_slice(&payload).ok()?;
        let listed = |list: &Value| -> Vec<Digest> {
            list.as_array().into_iter().flatten().filter_map(|entry| entry["digest"].as_str()?.parse().ok()).collect()
        };
        let (subject, message) = match &signature.payload_type {
            Some(kind) if statement["predicateType"] == SIGN_PREDICATE => {
                let subject = format!("sha256:{}", statement["subject"][0]["digest"]["sha256"].as_str()?);
                // The pre-authentication encoding of DSSE.
                (subject, [format!("DSSEv1 {} {kind} {} ", kind.len(), payload.len()).into_bytes(), payload].concat())
            }
            Some(_) => return None,
            None => (statement["critical"]["image"]["docker-manifest-digest"].as_str()?.to_owned(), payload),
        };
        let (mut vouched, mut layers) = (vec![subject.parse::<Digest>().ok()?], Vec::new());
        for text in &signature.manifests {
            let manifest: Value = vouched.contains(&Digest::of(text.as_bytes())).then(|| serde_json::from_str(text).ok())??;
            (vouched, layers) = (listed(&manifest["manifests"]), listed(&manifest["layers"]));
        }
        Some(Self { layers, message, signature: BASE64.decode(signature.signature.as_bytes()).ok()? })
    }

    fn is_made_by(&self, signer: &Signer) -> bool {
        let verifies = |point| UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, point).verify(&self.message, &self.signature).is_ok();
        signer.point().is_some_and(verifies)
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{KeyPair, SigningKey as _};
    use serde_json::json;

    use super::*;

    #[test]
    fn a_signature_admits_only_the_layers_that_it_leads_to() {
        let [key, other] = [(); 2].map(|()| KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key"));
        let manifest = |layer: &[u8]| json!({"layers": [{"digest": Digest::of(layer).to_string()}]}).to_string();
        let index = json!({"manifests": [{"digest": Digest::of(manifest(b"web").as_bytes()).to_string()}]}).to_string();
        let sign = |signed: &str, predicate: Option<&str>, manifests: &[&String]| {
            let digest = Digest::of(signed.as_bytes());
            let payload = match predicate {
                Some(predicate) => json!({"subject": [{"digest": {"sha256": digest.hex()}}], "predicateType": predicate}).to_string(),
                None => json!({"critical": {"image": {"docker-manifest-digest": digest.to_string()}}}).to_string(),
            };
            let message = predicate.map_or_else(|| payload.clone(), |_| format!("DSSEv1 4 kind {} {payload}", payload.len()));
            Signature {
                manifests: manifests.iter().copied().cloned().collect(),
                payload: BASE64.encode(payload.as_bytes()),
                payload_type: predicate.map(|_| "kind".to_owned()),
                signature: BASE64.encode(&key.sign(message.as_bytes()).expect("signed")),
            }
        };
        let admitted = |signature: Signature, key: &KeyPair| {
            let signer = Signer { key: key.public_key_pem(), namespaces: Vec::new() };
            Claim::of(&signature).filter(|claim| claim.is_made_by(&signer)).map(|claim| claim.layers).unwrap_or_default()
        };
        let (web, evil) = (manifest(b"web"), manifest(b"evil"));
        for signature in [sign(&web, None, &[&web]), sign(&web, Some(SIGN_PREDICATE), &[&web]), sign(&index, None, &[&index, &web])] {
            assert_eq!(admitted(signature.clone(), &key), [Digest::of(b"web")]);
            assert_eq!(admitted(signature, &other), []);
        }
        let forged = Signature { signature: sign(&web, None, &[]).signature, ..sign(&evil, None, &[&evil]) };
        let attestation = sign(&web, Some("https://slsa.dev/provenance/v1"), &[&web]);
        for signature in
            [forged, attestation, sign(&web, None, &[&evil]), sign(&web, None, &[&web, &evil]), sign(&index, None, &[&index, &evil])]
        {
            assert_eq!(admitted(signature, &key), []);
        }
    }
}
