//! Sources in registries and on web servers: fetches them, and the signatures that the Cluster demands.

use std::collections::BTreeMap;

use api::limits::ARTIFACT_BYTES_MAX;
use model::{
    Code,
    app::{Source, part_name},
    id::Digest,
    problem::Problem,
    remote::{ORIGIN_ANNOTATION, Reference, Remote},
    signature::Signature,
};
use registry::Fetched;
use serde_json::Value;

use super::documents::Documents;
use crate::{failure::Failure, output::views, progress_bar::ProgressBar, session::Session, terminal::Terminal};

/// By the source as it is written.
pub type Downloads = BTreeMap<String, Fetched>;

/// Host, repository and digest of a manifest.
type ImageKey = (String, String, Option<Digest>);

/// The signatures of the remote sources.
#[derive(Debug, Default)]
pub struct Signatures {
    pub found: Vec<Signature>,
    /// Why a registry could not be asked. Only the server knows whether that matters: what an app has already needs no signature.
    outages: BTreeMap<ImageKey, Problem>,
}

/// Fetches each remote source once, and records in its app where it came from.
///
/// # Errors
/// The first source that cannot be fetched, located in the manifest: the others of a registry would fail as slowly.
pub async fn fetch_all(documents: &mut Documents, terminal: &Terminal) -> Result<Downloads, Failure> {
    let mut downloads = Downloads::new();
    for index in 0..documents.apps.len() {
        let app = &mut documents.apps[index].app;
        let parts = app.spec.components.iter().flat_map(|(name, component)| component.parts().map(move |part| (name, part)));
        for (name, part) in parts.collect::<Vec<_>>() {
            let part_name = part_name(name, part.key);
            let Source::Remote(source) = part.source else { continue };
            if !downloads.contains_key(source) {
                match fetch(source, terminal).await {
                    Ok(fetched) => drop(downloads.insert(source.clone(), fetched)),
                    Err(problem) => {
                        let problem = problem.at(model::app::source_path(name, part.key));
                        let problem = if app.spec.job.is_some() { model::manifest::for_job(problem) } else { problem };
                        return Err(documents.failure(vec![(documents.objects.len() + index, problem)]));
                    }
                }
            }
            app.metadata.annotations.insert(format!("{ORIGIN_ANNOTATION}{part_name}"), downloads[source].pinned.to_string());
        }
    }
    Ok(downloads)
}

/// Shows the progress, and the digest that the source has now.
pub async fn fetch(source: &str, terminal: &Terminal) -> Result<Fetched, Box<Problem>> {
    let remote: Remote = source.parse().map_err(|error| Problem::new(Code::E0106, format!("a source is invalid: {error}")))?;
    let bar = ProgressBar::new(terminal, &format!("downloading {remote}"));
    let fetched = registry::fetch(&remote, ARTIFACT_BYTES_MAX, &move |done, all| bar.set(done, all)).await?;
    terminal.hint(format!("using {} ({})", fetched.pinned, views::file_size(fetched.bytes.len() as u64)));
    Ok(fetched)
}

/// None unless the Cluster demands any.
pub async fn signatures(downloads: &mut Downloads, session: &Session) -> Result<Signatures, Failure> {
    let mut images: BTreeMap<_, _> =
        downloads.values_mut().filter_map(|fetched| fetched.image.as_mut()).map(|image| (key_of(&image.pinned), image)).collect();
    if images.is_empty() || session.client().await?.settings().await?.cluster.spec.signatures.is_empty() {
        return Ok(Signatures::default());
    }
    let mut signatures = Signatures::default();
    // By host, so that a silent one is waited for once.
    let mut unreachable: BTreeMap<String, Box<Problem>> = BTreeMap::new();
    for (key, image) in &mut images {
        let asked = match unreachable.get(&image.pinned.host) {
            Some(problem) => Err(problem.clone()),
            None => image.signatures().await,
        };
        match asked {
            Ok(found) => signatures.found.extend(found),
            Err(problem) => {
                if image.is_unreachable() {
                    unreachable.insert(image.pinned.host.clone(), problem.clone());
                }
                let cached = image.cached_signatures();
                let what = if cached.is_empty() { "warning: cannot fetch the" } else { "note: using the cached" };
                session.terminal.hint(format!("{what} signatures of {}: {}", image.pinned, problem.message));
                signatures.found.extend(cached);
                signatures.outages.insert(key.clone(), *problem);
            }
        }
    }
    Ok(signatures)
}

fn key_of(pinned: &Reference) -> ImageKey {
    (pinned.host.clone(), pinned.repository.clone(), pinned.digest)
}

impl Signatures {
    /// `refusal` of the canonical `document`, or the outage behind it: the signature that the server misses may well exist.
    pub fn explain(&self, refusal: Problem, document: Option<&Value>) -> Problem {
        let outage = || {
            let name = refusal.path.strip_prefix("spec.components.")?.strip_suffix(".source")?;
            let origin = document?["metadata"]["annotations"][format!("{ORIGIN_ANNOTATION}{name}")].as_str()?;
            let Ok(Remote::Oci(pinned)) = origin.parse() else { return None };
            let outage = self.outages.get(&key_of(&pinned))?;
            let message = format!("cannot fetch the signatures of component `{name}`, which the Cluster requires: {}", outage.message);
            Some(Problem { message, ..outage.clone() }.at(refusal.path.as_str()))
        };
        (refusal.code == Code::E0440).then(outage).flatten().unwrap_or(refusal)
    }
}
