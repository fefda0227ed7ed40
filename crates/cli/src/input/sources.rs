//! Reads, hashes and inspects component files, and uploads those that the server lacks.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use ::inspect::{Inspection, compose::compose, dependencies, host_interfaces};
use api::{limits::ARTIFACT_BYTES_MAX, v1::ArtifactFacts};
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use model::{
    Code,
    app::{Component, Source, part_name, part_title, source_path},
    id::{AppId, Digest, Name},
    problem::Problem,
    remote::{FOLLOWS_ANNOTATION, ORIGIN_ANNOTATION, Remote},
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

/// A component file that was read.
pub struct LoadedPart {
    pub artifact: Artifact,
    inspection: Inspection,
    bytes: Bytes,
}

/// Reads all sources and files, replaces them by their digests and checks the imports. A remote source that is not among `downloads`
/// stays as it is.
///
/// # Errors
/// E0201 to E0217 for all components together, located in the manifest.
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
            let written: Vec<Source> = component.parts().map(|part| part.source.clone()).collect();
            let (parts, unread) = read_parts(component, name, &loaded.directory, downloads);
            record_followed(component, name, &written, &mut loaded.app.metadata.annotations);
            let found = if unread.is_empty() { check_parts(component, name, is_job, &parts) } else { unread };
            problems.extend(found.into_iter().map(|problem| (number, problem)));
            artifacts.extend(parts.into_iter().map(|(digest, part)| (digest, part.artifact)));
        }
        for (_, problem) in problems[first..].iter_mut().filter(|_| is_job) {
            *problem = model::manifest::for_job(problem.clone());
        }
    }
    if problems.is_empty() { Ok(artifacts) } else { Err(documents.failure(problems)) }
}

/// Notes which parts follow a tag or URL. A printed manifest has such notes already, and its sources may have been replaced since.
fn record_followed(component: &Component, name: &Name, written: &[Source], annotations: &mut BTreeMap<String, String>) {
    for (part, written) in component.parts().zip(written) {
        let [follows, origin] = [FOLLOWS_ANNOTATION, ORIGIN_ANNOTATION].map(|prefix| format!("{prefix}{}", part_name(name, part.key)));
        let Some(digest) = part.source.digest() else { continue };
        if let Source::Remote(text) = written {
            annotations.remove(&follows);
            let followed = text.parse().ok().as_ref().and_then(Remote::followed);
            annotations.extend(followed.map(|followed| (follows, model::remote::follows(&followed, digest))));
        } else if annotations.get(&follows).is_some_and(|note| !note.ends_with(&digest.to_string())) {
            annotations.retain(|key, _| ![&follows, &origin].contains(&key));
        }
    }
}

/// Replaces the source of each part that can be read by its digest. Returns those parts, and the problems of the others.
fn read_parts(
    component: &mut Component,
    name: &Name,
    directory: &Path,
    downloads: &Downloads,
) -> (BTreeMap<Digest, LoadedPart>, Vec<Problem>) {
    let (mut parts, mut problems) = (BTreeMap::new(), Vec::new());
    for (key, source) in component.part_sources_mut() {
        let (from, loaded) = match &*source {
            // Removes the `./` that joining leaves in the middle.
            Source::File(file) => (file.clone(), read(&directory.join(file).components().collect::<PathBuf>(), file, name, key)),
            Source::Remote(remote) if downloads.contains_key(remote) => {
                let loaded = LoadedPart::of_download(&downloads[remote]).map_err(|error| Box::new(error.problem_of_part(name, key)));
                (downloads[remote].pinned.to_string(), loaded)
            }
            Source::Remote(_) | Source::Digest { .. } | Source::Absent => continue,
        };
        match loaded {
            Ok(part) => {
                *source = Source::Digest { digest: part.inspection.digest, from };
                parts.insert(part.inspection.digest, part);
            }
            Err(problem) => problems.push(*problem),
        }
    }
    (parts, problems)
}

/// A node composes the parts again. Here it only finds a mismatch of types before anything is uploaded.
fn check_parts(component: &Component, name: &Name, is_job: bool, parts: &BTreeMap<Digest, LoadedPart>) -> Vec<Problem> {
    let find = |digest| parts.get(&digest).map(|part| &part.inspection);
    let Some(main) = component.source.digest().and_then(find) else { return Vec::new() };
    let mut problems = dependencies::problems(main, component, name, find);
    problems.extend(host_interfaces::task_problem(main, name).filter(|_| is_job));
    if let Some(composition) = component.composition().filter(|_| problems.is_empty())
        && let Some(bytes) = composition.parts().map(|digest| Some(&parts.get(&digest)?.bytes)).collect::<Option<Vec<_>>>()
    {
        problems.extend(compose(&composition, &bytes).err().map(|error| error.problem(name)));
    }
    problems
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

fn read(path: &Path, shown: &str, name: &Name, key: Option<&str>) -> Result<LoadedPart, Box<Problem>> {
    let at = source_path(name, key);
    let unreadable = |error: std::io::Error| {
        let help = match as_reference(shown) {
            Some(reference) => format!("for a component in a registry write `source: {reference}`"),
            None => "build the component first, or correct the path: it is relative to the manifest".to_owned(),
        };
        let message = format!("cannot read `{shown}`, the source of {}: {}", part_title(name, key), io_error_text(&error));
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
    LoadedPart::new(path.to_owned(), bytes.into(), true).map_err(|error| Box::new(error.problem_of_part(name, key)))
}

/// `text` with `oci://`, if it looks like what `docker pull` takes.
fn as_reference(text: &str) -> Option<Remote> {
    let (host, _) = text.split_once('/').filter(|_| !text.starts_with('.') && !text.ends_with(".wasm"))?;
    format!("oci://{text}").parse().ok().filter(|_| host.contains(['.', ':']) || host == "localhost")
}

/// The component that Shoal runs for the file `bytes`, if that differs from the file.
pub fn converted(bytes: &[u8]) -> Option<Bytes> {
    toolchains::core_module::to_component(bytes).map(Bytes::from)
}

impl LoadedPart {
    /// # Errors
    /// It is no component.
    pub fn of_download(fetched: &Fetched) -> Result<Self, ::inspect::InspectError> {
        Self::new(fetched.pinned.to_string().into(), fetched.bytes.clone(), false)
    }

    fn new(path: PathBuf, bytes: Bytes, is_on_disk: bool) -> Result<Self, ::inspect::InspectError> {
        let (bytes, is_on_disk) = converted(&bytes).map_or((bytes, is_on_disk), |component| (component, false));
        let inspection = ::inspect::inspect(&bytes)?;
        let (facts, packed) = (static_site::facts(&inspection), (!is_on_disk).then(|| bytes.clone()));
        Ok(Self { artifact: Artifact { path, facts, packed, added: AddedFiles::new() }, inspection, bytes })
    }
}
