//! Parses and validates the documents of a request and reports all problems at once. Needs the inspected artifacts, but
//! neither fetches them nor reads the state.

use std::{collections::BTreeMap, sync::Arc};

use api::v1::{API_VERSION, ArtifactFacts, ErrorDetail, put_scale};
use inspect::{InspectError, Inspection, dependencies, host_interfaces};
use model::{
    Code,
    app::{App, Component, Part, part_title, source_path},
    id::{Digest, Index, Name},
    kinds::{self, Kind},
    limits::{FILE_BYTES_MAX, FILES_BYTES_MAX},
    manifest::{self, Document},
    problem::Problem,
};
use serde_json::Value;

use crate::admission::limits::DOCUMENTS_MAX;

/// The inspected artifact, or why it is not a component.
pub type ArtifactInspection = Arc<Result<Inspection, InspectError>>;

/// A request whose documents are valid. They are not yet compared with the state.
#[derive(Debug, Clone, Default)]
pub struct ValidatedRequest {
    /// In request order.
    pub apps: Vec<ValidatedApp>,
    /// All other objects, each with the index of its document.
    pub values: Vec<(usize, Document)>,
}

impl ValidatedRequest {
    pub fn has_secrets(&self) -> bool {
        self.values.iter().any(|(_, document)| matches!(document, Document::Secret(_)))
    }

    /// Documents without an expected version.
    pub fn unversioned_documents(&self) -> impl Iterator<Item = usize> {
        let apps = self.apps.iter().map(|one| (one.document, &one.app.metadata));
        let others = self.values.iter().map(|(number, document)| (*number, document.metadata()));
        apps.chain(others).filter(|(_, metadata)| metadata.resource_version.is_none()).map(|(number, _)| number)
    }
}

/// A valid app.
#[derive(Debug, Clone)]
pub struct ValidatedApp {
    /// Index of its document in the request.
    pub document: usize,
    /// `resource_version` is the expected version.
    pub app: App,
    /// By component. `None` if a plan has no facts about the artifact.
    pub inspections: Vec<(Name, Option<ArtifactInspection>)>,
    /// Artifact sizes from the plan request.
    pub declared_sizes: Vec<(Digest, u64)>,
}

/// Stored artifacts that a request references.
#[derive(Debug, Clone, Default)]
pub struct StoredArtifacts {
    pub inspections: BTreeMap<Digest, ArtifactInspection>,
    /// In bytes.
    pub sizes: BTreeMap<Digest, u64>,
}

#[derive(Debug, Clone, Copy)]
pub struct ArtifactSources<'a> {
    pub stored: &'a StoredArtifacts,
    /// Facts from a plan request. `None` for an apply, which needs the stored bytes.
    pub declared: Option<&'a [ArtifactFacts]>,
}

/// Parsed documents, not yet checked against artifacts.
#[derive(Debug, Clone)]
pub struct ParsedRequest(Vec<Result<Document, Vec<Problem>>>);

/// Parses the documents of a request.
///
/// # Errors
/// E0408 for no documents or too many.
pub fn parse_documents(documents: Vec<Value>) -> Result<ParsedRequest, ErrorDetail> {
    if documents.is_empty() || documents.len() > DOCUMENTS_MAX {
        let message = format!("a request of {} documents: send 1 to {DOCUMENTS_MAX}", documents.len());
        return Err(ErrorDetail::new(Code::E0408, message, ""));
    }
    Ok(ParsedRequest(documents.into_iter().map(parse_document).collect()))
}

impl ParsedRequest {
    pub fn apps(&self) -> impl Iterator<Item = &App> {
        self.0.iter().filter_map(|document| match document {
            Ok(Document::App(app)) => Some(app),
            _ => None,
        })
    }

    pub fn component_artifacts(&self) -> impl Iterator<Item = Digest> {
        self.apps().flat_map(|app| app.spec.components.values()).flat_map(Component::parts).filter_map(|part| part.source.digest())
    }

    pub fn file_artifacts(&self) -> impl Iterator<Item = Digest> {
        self.apps()
            .flat_map(|app| app.spec.components.values())
            .flat_map(|component| &component.files)
            .filter_map(|file| file.source.digest())
    }

    /// Validates all documents and the artifacts they reference.
    ///
    /// # Errors
    /// All problems of all documents.
    pub fn validate(self, expect: Option<Index>, sources: ArtifactSources<'_>) -> Result<ValidatedRequest, ErrorDetail> {
        let mut request = ValidatedRequest::default();
        let mut problems = Vec::new();
        let mut names = BTreeMap::new();
        for (number, document) in self.0.into_iter().enumerate() {
            let document = match document {
                Ok(document) => document,
                Err(wrong) => {
                    problems.extend(wrong.into_iter().map(|problem| (number, problem)));
                    continue;
                }
            };
            let kind = document.kind();
            let metadata = document.metadata();
            if names.insert((document.name_scope(), metadata.namespace.clone(), metadata.name.clone()), number).is_some() {
                let message = format!("the {} `{}` is defined twice", kind.singular(), metadata.name);
                problems.push((number, Problem::new(Code::E0104, message).at("metadata.name")));
            }
            match document {
                Document::App(mut app) => {
                    app.metadata.resource_version = app.metadata.resource_version.or(expect);
                    let worded = |problem| if app.spec.job.is_some() { manifest::for_job(problem) } else { problem };
                    let facts = validate_components(&app, sources, |problem| problems.push((number, worded(problem))));
                    let sizes = sources.declared.unwrap_or_default().iter().map(|facts| (facts.digest, facts.size)).collect();
                    request.apps.push(ValidatedApp { document: number, app, inspections: facts, declared_sizes: sizes });
                }
                other => request.values.push((number, other)),
            }
        }
        if problems.is_empty() { Ok(request) } else { Err(ErrorDetail::problems(problems)) }
    }
}

/// Parses one document. The default kind is App.
fn parse_document(mut document: Value) -> Result<Document, Vec<Problem>> {
    let Some(fields) = document.as_object_mut() else {
        return Err(vec![Problem::new(Code::E0103, "a document is not a JSON object")]);
    };
    fields.remove("status");
    // The API returns the complete scale next to the spec.
    if let (Some(scale), Some(spec)) = (fields.remove("scale"), fields.get_mut("spec")) {
        put_scale(spec, &scale);
    }
    if let Some(found) = fields.remove("apiVersion").filter(|found| found != API_VERSION) {
        let problem = Problem::new(Code::E0110, format!("unsupported apiVersion {found}: this server supports `{API_VERSION}`"));
        return Err(vec![problem.at("apiVersion")]);
    }
    let kind = fields.remove("kind").unwrap_or_else(|| Kind::App.name().into());
    let read = match kind.as_str().and_then(Kind::named) {
        Some(Kind::App) => manifest::from_canonical(document).map(Document::App),
        Some(Kind::Job) if document["spec"].get("job").is_some() => manifest::from_canonical(document).map(Document::App),
        Some(Kind::Job) => {
            return Err(vec![Problem::new(Code::E0105, "the Job has no `spec.job`").at("spec").help("send what `shoal apply` sends")]);
        }
        Some(Kind::Config) => manifest::config_from_canonical(document).map(Document::Config),
        Some(Kind::Secret) => manifest::secret_from_canonical(document).map(Document::Secret),
        Some(Kind::Store) => manifest::store_from_canonical(document).map(Document::Store),
        Some(Kind::Queue) => manifest::queue_from_canonical(document).map(Document::Queue),
        Some(Kind::Volume) => manifest::volume_from_canonical(document).map(Document::Volume),
        Some(Kind::Namespace) => manifest::namespace_from_canonical(document).map(Document::Namespace),
        Some(Kind::Cluster) => manifest::cluster_from_canonical(document).map(Document::Cluster),
        None | Some(Kind::Node | Kind::Member | Kind::Instance | Kind::Revision | Kind::Event | Kind::Component | Kind::Route) => {
            let problem = Problem::new(Code::E0110, format!("unknown kind {kind}: this server supports {}", kinds::writable_names()));
            return Err(vec![problem.at("kind")]);
        }
    };
    read.map_err(|problems| problems.0)
}

/// Validates the component artifacts of `app` and returns their inspections.
fn validate_components(
    app: &App,
    sources: ArtifactSources<'_>,
    mut refuse: impl FnMut(Problem),
) -> Vec<(Name, Option<ArtifactInspection>)> {
    let mut known = Vec::new();
    for (name, component) in &app.spec.components {
        if let Some(upstream) = &component.upstream {
            if upstream.tls.ca.as_deref().is_some_and(|ca| !certificates::are_usable_roots(ca)) {
                let problem = Problem::new(Code::E0106, format!("`upstream.tls.ca` of component `{name}` has an invalid certificate"));
                refuse(
                    problem
                        .at(format!("spec.components.{name}.upstream.tls.ca"))
                        .help("write   ca: |   and keep the line breaks of the PEM text"),
                );
            }
            continue;
        }
        let parts: BTreeMap<Digest, ArtifactInspection> =
            component.parts().filter_map(|part| inspect_part(name, part, sources, &mut refuse)).collect();
        let find = |digest| parts.get(&digest)?.as_ref().as_ref().ok();
        let mut facts = component.source.digest().and_then(|digest| parts.get(&digest).cloned());
        if let Some(main) = component.source.digest().and_then(find) {
            let of_job = app.spec.job.as_ref().and_then(|_| host_interfaces::task_problem(main, name));
            dependencies::problems(main, component, name, find).into_iter().chain(of_job).for_each(&mut refuse);
            if component.volume.is_some() && main.is_site() {
                let problem = Problem::new(Code::E0106, format!("component `{name}` is a site, which cannot mount a Volume"));
                refuse(problem.at(format!("spec.components.{name}.volume")).help("remove `volume`, or serve the files with a program"));
            }
            if !component.uses.is_empty() {
                facts = Some(Arc::new(Ok(dependencies::combined(main, component, find))));
            }
        }
        known.push((name.clone(), facts));
        validate_files(name, component, sources, &mut refuse);
    }
    known
}

/// `None` if the artifact is unknown, which only a plan accepts.
fn inspect_part(
    name: &Name,
    part: Part<'_>,
    sources: ArtifactSources<'_>,
    refuse: &mut impl FnMut(Problem),
) -> Option<(Digest, ArtifactInspection)> {
    // A source that is still a path was rejected by the parser.
    let digest = part.source.digest()?;
    let facts = find_inspection(&digest, sources);
    match facts.as_deref() {
        Some(Err(error)) => refuse(error.problem_of_part(name, part.key)),
        None if sources.declared.is_none() => {
            let message = format!("the source of {} is {digest}, which was never uploaded", part_title(name, part.key));
            let problem = Problem::new(Code::E0206, message).at(source_path(name, part.key)).label("unknown artifact");
            refuse(problem.help("name the file, so that `shoal apply` uploads it"));
        }
        Some(Ok(_)) | None => {}
    }
    Some((digest, facts?))
}

/// Validates that files exist and do not exceed the size limits. Their content is not read.
fn validate_files(name: &Name, component: &Component, sources: ArtifactSources<'_>, refuse: &mut impl FnMut(Problem)) {
    let mut total = 0;
    for (index, file) in component.files.iter().enumerate() {
        let at = format!("spec.components.{name}.files[{index}]");
        // A source that is still a path was rejected by the parser.
        let Some(digest) = file.source.digest() else { continue };
        let declared = || sources.declared.and_then(|known| known.iter().find(|facts| facts.digest == digest)).map(|facts| facts.size);
        match sources.stored.sizes.get(&digest).copied().or_else(declared) {
            Some(size) => {
                total += size;
                if size > FILE_BYTES_MAX.0 {
                    let message = format!("`files[{index}]` of component `{name}` has {size} bytes, and the limit is {FILE_BYTES_MAX}");
                    refuse(
                        Problem::new(Code::E0212, message).at(at).label("too large").help("serve large data from outside the component"),
                    );
                }
            }
            None if sources.declared.is_some() => {}
            None => {
                let message = format!("`files[{index}]` of component `{name}` is {digest}, which was never uploaded");
                refuse(
                    Problem::new(Code::E0206, message)
                        .at(at)
                        .label("unknown artifact")
                        .help("name the file, so that `shoal apply` uploads it"),
                );
            }
        }
    }
    if total > FILES_BYTES_MAX.0 {
        let message = format!("the files of component `{name}` have {total} bytes together, and the limit is {FILES_BYTES_MAX}");
        let problem = Problem::new(Code::E0212, message).at(format!("spec.components.{name}.files")).label("too large");
        refuse(problem.help("serve large data from outside the component"));
    }
}

fn find_inspection(digest: &Digest, sources: ArtifactSources<'_>) -> Option<ArtifactInspection> {
    let declared = || sources.declared.and_then(|known| known.iter().find(|facts| facts.digest == *digest));
    sources.stored.inspections.get(digest).cloned().or_else(|| declared().map(|facts| Arc::new(Ok(declared_inspection(facts)))))
}

/// The inspection as the client reports it. Plans only: an apply reads the stored artifact.
fn declared_inspection(facts: &ArtifactFacts) -> Inspection {
    Inspection::from_names(facts.size, facts.digest, facts.language.clone(), &facts.imports, &facts.exports)
}
