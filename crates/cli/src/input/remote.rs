//! Sources in registries and on web servers: fetches them, and the signatures that the Cluster demands.

use std::collections::BTreeMap;

use api::limits::ARTIFACT_BYTES_MAX;
use model::{
    Code,
    app::Source,
    problem::Problem,
    remote::{ORIGIN_ANNOTATION, Remote},
    signature::Signature,
};
use registry::Fetched;

use super::documents::Documents;
use crate::{failure::Failure, output::views, session::Session, terminal::Terminal};

/// By the source as it is written.
pub type Downloads = BTreeMap<String, Fetched>;

/// Fetches each remote source once, and records in its app where it came from.
///
/// # Errors
/// The first source that cannot be fetched, located in the manifest: the others of a registry would fail as slowly.
pub async fn fetch_all(documents: &mut Documents, terminal: &Terminal) -> Result<Downloads, Failure> {
    let mut downloads = Downloads::new();
    for index in 0..documents.apps.len() {
        let app = &mut documents.apps[index].app;
        for (name, component) in &app.spec.components {
            let Source::Remote(source) = &component.source else { continue };
            if !downloads.contains_key(source) {
                match fetch(source, terminal).await {
                    Ok(fetched) => drop(downloads.insert(source.clone(), fetched)),
                    Err(problem) => {
                        let path = if app.spec.job.is_some() { "spec.source".to_owned() } else { format!("spec.components.{name}.source") };
                        return Err(documents.failure(vec![(documents.objects.len() + index, problem.at(path))]));
                    }
                }
            }
            app.metadata.annotations.insert(format!("{ORIGIN_ANNOTATION}{name}"), downloads[source].pinned.to_string());
        }
    }
    Ok(downloads)
}

/// Shows the progress, and the digest that the source has now.
pub async fn fetch(source: &str, terminal: &Terminal) -> Result<Fetched, Box<Problem>> {
    let remote: Remote = source.parse().map_err(|error| Problem::new(Code::E0106, format!("a source is invalid: {error}")))?;
    let progress = |done, all: Option<u64>| {
        let all = all.map(|all| format!("/{}", views::bytes(all))).unwrap_or_default();
        terminal.live(&format!("downloading {remote}  {}{all}", views::bytes(done)));
    };
    let fetched = registry::fetch(&remote, ARTIFACT_BYTES_MAX, &progress).await?;
    terminal.hint(format!("using {} ({})", fetched.pinned, views::bytes(fetched.bytes.len() as u64)));
    Ok(fetched)
}

/// None unless the Cluster demands any: older servers refuse the field.
pub async fn signatures(downloads: &mut Downloads, session: &Session) -> Result<Vec<Signature>, Failure> {
    let mut images: BTreeMap<_, _> = downloads
        .values_mut()
        .filter_map(|fetched| fetched.image.as_mut())
        .map(|image| ((image.pinned.host.clone(), image.pinned.repository.clone(), image.pinned.digest), image))
        .collect();
    if images.is_empty() || session.client().await?.settings().await?.is_none_or(|settings| settings.cluster.spec.signatures.is_empty()) {
        return Ok(Vec::new());
    }
    let mut found = Vec::new();
    for image in images.values_mut() {
        match image.signatures().await {
            Ok(signatures) => found.extend(signatures),
            // The server knows whether they are needed: what an app has already needs none.
            Err(problem) => session.terminal.hint(format!("warning: no signatures of {}: {}", image.pinned, problem.message)),
        }
    }
    Ok(found)
}
