//! Reads, hashes and inspects component files, and uploads those that the server lacks.

use std::{cmp::Reverse, path::PathBuf};

use ::inspect::{Inspection, host_interfaces};
use api::{limits::ARTIFACT_BYTES_MAX, v1::ArtifactFacts};
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use model::{
    Code,
    app::Source,
    id::{AppId, Name},
    problem::Problem,
    remote::Remote,
};
use registry::Fetched;

use super::{
    artifact::{AddedFiles, Artifact, Artifacts},
    documents::Documents,
    files,
    private_files::PrivateFiles,
    project_files::{self, ProjectFiles},
    remote::Downloads,
    static_site,
};
use crate::{
    failure::{Failure, io_error_text},
    output::{sanitize::sanitize_line, views},
    progress_bar::ProgressBar,
    session::Session,
};

const OMITTED_SHOWN_MAX: usize = 10;
const SITE_REMEDY: &str = "manifests, their inputs and private keys are published only if `files` names them";
const PROJECT_REMEDY: &str = "private files, and what Git or Docker ignores, need an entry of their own in `files`";

/// The largest uploads get a progress bar and a line each. The others are usually the small files of a project.
const UPLOADS_SHOWN_MAX: usize = 5;
const CONCURRENT_UPLOADS_MAX: usize = 4;

/// Reads all sources and files, replaces them by their digests and checks the imports. A remote source that is not among `downloads`
/// stays as it is.
///
/// # Errors
/// E0201 to E0212 for all components together, located in the manifest.
pub fn resolve(documents: &mut Documents, downloads: &Downloads) -> Result<Artifacts, Failure> {
    let mut artifacts = Artifacts::new();
    let mut problems = Vec::new();
    let private = PrivateFiles::new(&documents.inputs).with_own_output();
    for index in 0..documents.apps.len() {
        let number = documents.objects.len() + index;
        let loaded = &mut documents.apps[index];
        let (is_job, first) = (loaded.app.spec.job.is_some(), problems.len());
        for (name, component) in &mut loaded.app.spec.components {
            let expanded = match static_site::directory_of(component, &loaded.directory) {
                Some(_) => static_site::expand(component, name, &loaded.directory, &private, &mut artifacts)
                    .map(|omitted| documents.notes.extend(omission_note("site", name, &omitted, SITE_REMEDY))),
                None => files::expand(component, name, &loaded.directory, Some(&private), &mut artifacts)
                    .map(|omitted| documents.notes.extend(omission_note("project", name, &omitted, PROJECT_REMEDY))),
            };
            problems.extend(expanded.err().into_iter().flatten().map(|problem| (number, problem)));
            let (file, read) = match &component.source {
                // Removes the `./` that joining leaves in the middle.
                Source::File(file) => (file.clone(), read(&loaded.directory.join(file).components().collect::<PathBuf>(), file, name)),
                Source::Remote(source) if downloads.contains_key(source) => {
                    let Fetched { bytes, pinned, .. } = &downloads[source];
                    (pinned.to_string(), inspected(pinned.to_string().into(), bytes, name, Some(bytes.clone())))
                }
                Source::Remote(_) | Source::Digest { .. } | Source::Absent => continue,
            };
            match read {
                Ok((artifact, inspection)) => {
                    let of_job = host_interfaces::task_problem(&inspection, name).filter(|_| is_job);
                    problems.extend(
                        host_interfaces::incompatibilities(&inspection, component, name)
                            .into_iter()
                            .chain(of_job)
                            .map(|problem| (number, problem)),
                    );
                    let digest = artifact.facts.digest;
                    component.source = Source::Digest { digest, from: file };
                    artifacts.insert(digest, artifact);
                }
                Err(problem) => problems.push((number, *problem)),
            }
        }
        for (_, problem) in problems[first..].iter_mut().filter(|_| is_job) {
            *problem = model::manifest::for_job(problem.clone());
        }
    }
    if problems.is_empty() { Ok(artifacts) } else { Err(documents.failure(problems)) }
}

fn omission_note(whole: &str, component: &Name, omitted: &[String], remedy: &str) -> Option<String> {
    let (shown, others) = omitted.split_at(omitted.len().min(OMITTED_SHOWN_MAX));
    let others = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
    let files = sanitize_line(&shown.join(", "));
    (!omitted.is_empty()).then(|| format!("the {whole} of component `{component}` leaves out {files}{others}: {remedy}"))
}

/// The files that `from: .` stands for, without the outputs of builds: their names, and their paths.
pub fn project_inputs(documents: &Documents) -> Vec<(String, PathBuf)> {
    let private = PrivateFiles::new(&documents.inputs).with_own_output();
    let projects = documents.apps.iter().filter(|loaded| loaded.app.spec.components.values().any(project_files::is_used_by));
    let listed = projects.filter_map(|loaded| ProjectFiles::list(&loaded.directory, &super::build_outputs::Outputs::NONE, &private).ok());
    listed.flat_map(|project| project.files).collect()
}

/// Warnings about the resolved sources of `documents`.
pub fn warnings(documents: &Documents, artifacts: &Artifacts) -> Vec<(AppId, Problem)> {
    let components =
        documents.apps.iter().flat_map(|loaded| loaded.app.spec.components.iter().map(|component| (loaded.app.id(), component)));
    let mut warnings = Vec::new();
    for (app, (name, component)) in components {
        warnings.extend(static_site::withheld_fallback(component, name, artifacts).into_iter().map(|warning| (app.clone(), warning)));
    }
    warnings
}

/// Uploads missing artifacts. Returns the number of bytes sent.
pub async fn upload(artifacts: &Artifacts, session: &Session) -> Result<u64, Failure> {
    let client = session.client().await?;
    let mut missing: Vec<&Artifact> = stream::iter(artifacts.values())
        .map(async |artifact| Ok::<_, Failure>((!client.has_artifact(&artifact.facts.digest).await?).then_some(artifact)))
        .buffered(CONCURRENT_UPLOADS_MAX)
        .try_filter_map(async |artifact| Ok(artifact))
        .try_collect()
        .await?;
    missing.sort_by_key(|artifact| Reverse(artifact.facts.size));
    let (shown, others) = missing.split_at(missing.len().min(UPLOADS_SHOWN_MAX));
    for artifact in shown {
        let name = sanitize_line(&artifact.path.to_string_lossy());
        let bar = ProgressBar::new(&session.terminal, &format!("uploading {name}"));
        let progress = move |sent, all| bar.set(sent, Some(all));
        client.put_artifact(&artifact.facts.digest, &static_site::readable(artifact)?, progress).await?;
        session.terminal.hint(format!("uploaded {name} ({}, {})", views::file_size(artifact.facts.size), artifact.facts.digest.short()));
    }
    let size_of = |artifacts: &[&Artifact]| artifacts.iter().map(|artifact| artifact.facts.size).sum();
    if !others.is_empty() {
        session.terminal.live(&format!("uploading {} more files", others.len()));
        let put = async |artifact: &Artifact| {
            Ok::<_, Failure>(client.put_artifact(&artifact.facts.digest, &static_site::readable(artifact)?, |_, _| {}).await?)
        };
        stream::iter(others.iter().copied().map(Ok)).try_for_each_concurrent(CONCURRENT_UPLOADS_MAX, &put).await?;
        session.terminal.hint(format!("uploaded {} more ({})", others.len(), views::file_size(size_of(others))));
    }
    Ok(size_of(&missing))
}

pub fn facts(artifacts: &Artifacts) -> Vec<ArtifactFacts> {
    artifacts.values().map(|artifact| artifact.facts.clone()).collect()
}

fn read(path: &std::path::Path, shown: &str, name: &Name) -> Result<(Artifact, Inspection), Box<Problem>> {
    let at = format!("spec.components.{name}.source");
    let unreadable = |error: std::io::Error| {
        let help = match as_reference(shown) {
            Some(reference) => format!("for a component in a registry write `source: {reference}`"),
            None => "build the component first, or correct the path: it is relative to the manifest".to_owned(),
        };
        let message = format!("cannot read `{shown}`, the source of component `{name}`: {}", io_error_text(&error));
        Box::new(Problem::new(Code::E0207, message).at(&at).label(io_error_text(&error)).help(help))
    };
    let size = std::fs::metadata(path).map_err(unreadable)?.len();
    if size > ARTIFACT_BYTES_MAX {
        let message =
            format!("`{shown}` has {}, more than the {} an artifact may have", views::bytes(size), views::bytes(ARTIFACT_BYTES_MAX));
        let problem = Problem::new(Code::E0208, message).at(&at).label("too large");
        return Err(Box::new(problem.help("strip debug information: `wasm-tools strip x.wasm -o y.wasm`")));
    }
    let bytes = std::fs::read(path).map_err(unreadable)?;
    inspected(path.to_owned(), &bytes, name, None)
}

/// `text` with `oci://`, if it looks like what `docker pull` takes.
fn as_reference(text: &str) -> Option<Remote> {
    let (host, _) = text.split_once('/').filter(|_| !text.starts_with('.') && !text.ends_with(".wasm"))?;
    format!("oci://{text}").parse().ok().filter(|_| host.contains(['.', ':']) || host == "localhost")
}

fn inspected(path: PathBuf, bytes: &[u8], name: &Name, packed: Option<Bytes>) -> Result<(Artifact, Inspection), Box<Problem>> {
    let inspection = ::inspect::inspect(bytes).map_err(|error| Box::new(error.problem(name)))?;
    Ok((Artifact { path, facts: static_site::facts(&inspection), packed, added: AddedFiles::new() }, inspection))
}
