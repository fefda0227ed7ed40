//! `shoal plan`: shows what an apply would do, and writes plan files for `apply --plan`.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use api::v1::{Direction, Outcome as Written, PlanAnswer, PlanRequest};
use bytes::Bytes;
use clap::Args;
use model::{
    Code,
    id::{AppId, Digest, Index},
    kinds::Kind,
    manifest::Document,
    problem::Problem,
    rollout::RolloutSpec,
};
use serde::{Deserialize, Serialize};

use super::{batches, data::announce, prune::PruneArgs, rename_gate};
use crate::{
    failure::{Exit, Failure, Outcome},
    globals::Globals,
    input::{
        artifact::{AddedFiles, Artifact},
        builds::PrebuiltArgs,
        desired_objects::DesiredObjects,
        manifests::{self, ManifestArgs, shell_quoted},
        private_files::PrivateFiles,
        remote, sources, static_site,
    },
    output::{plan_text, release},
    session::Session,
};

/// The format version of the plan file.
const PLAN_FILE_VERSION: u32 = 1;

/// Changed apps that are asked for a release under way, one request each.
const RELEASES_CHECKED_MAX: usize = 16;

#[derive(Debug, Args)]
pub struct PlanArgs {
    #[command(flatten)]
    manifests: ManifestArgs,
    #[command(flatten)]
    prune: PruneArgs,
    #[command(flatten)]
    builds: PrebuiltArgs,
    /// Write the plan to a file, for `apply --plan`.
    #[arg(long, value_name = "FILE", conflicts_with = "prune")]
    out: Option<PathBuf>,
    /// json for programs, wide to include versions.
    #[arg(short, long, value_name = "FORMAT", value_parser = ["json", "wide"])]
    output: Option<String>,
}

/// The documents to write, with the version that each app must still have.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct PlanFile {
    version: u32,
    /// The log index that it was planned on.
    index: Index,
    documents: Vec<serde_json::Value>,
    sources: BTreeMap<Digest, PathBuf>,
    /// Sources in registries and on web servers, as they are written.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    remote: BTreeMap<Digest, String>,
    /// The `files` that were packed into each site of `sources`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    site_files: BTreeMap<Digest, AddedFiles>,
    /// The files that were read for the plan, which no site contains.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    inputs: BTreeSet<PathBuf>,
    /// The directory of the manifest of each App and Job.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    directories: BTreeMap<AppId, PathBuf>,
}

pub async fn run(args: PlanArgs, session: &Session) -> Outcome {
    let files = args.manifests.files()?;
    let mut desired = DesiredObjects::load(&files, args.builds.into(), session).await?;
    let leftovers = args.prune.prepare(&mut desired, session).await?;
    rename_gate::warn(&desired, session).await?;
    let answer = request_plan(&desired, session).await?;
    let terminal = &session.terminal;
    let does_something = answer.does_something() || !leftovers.is_empty();
    let wide = args.output.as_deref() == Some("wide");
    if args.output.as_deref() == Some("json") {
        let mut printed = serde_json::json!(answer);
        if !leftovers.is_empty() {
            printed["pruned"] = serde_json::json!(leftovers);
        }
        terminal.print(format!("{printed:#}"));
    } else {
        leftovers.iter().for_each(|leftover| terminal.print(leftover.line(terminal.out_color)));
        terminal.print(plan_text::plan(
            &answer,
            &rollouts(&desired),
            plan_text::PlanFormat { color: terminal.out_color, wide, pruned: leftovers.len() },
        ));
    }
    for (object, warning) in answer.objects.iter().flat_map(|object| object.warnings.iter().map(move |warning| (object, warning))) {
        announce::warn_about_app(&object.app, warning, terminal);
    }
    answer.values.iter().flat_map(|value| &value.warnings).for_each(|warning| announce::warn(warning, terminal));
    hint_interrupted_releases(&answer, session).await?;
    if let Some(path) = &args.out {
        if desired.documents.objects.iter().any(|object| matches!(object.document, Document::Secret(_))) {
            let message = "a plan file cannot contain secret values, and the manifests have some";
            return Err(Failure::new(Exit::Error, message, "apply the Secrets separately first, and plan the rest"));
        }
        PlanFile::new(&desired, &answer).write(path)?;
        terminal.hint(format!("next: shoal apply --plan {}{}{}", shell_quoted(path), accept_flag(&answer), cluster_flags(session)));
    } else if let (Some(typed), true) = (manifests::command_arguments(&files), does_something) {
        let expect = match answer.objects.as_slice() {
            [object] if wide => format!(" --check-index {}", object.version),
            _ => String::new(),
        };
        let within = session.namespace_flag(&session.namespace()) + &cluster_flags(session);
        let prebuilt = if args.builds.prebuilt { " --prebuilt" } else { "" };
        terminal.hint(format!("next: shoal apply{typed}{prebuilt}{expect}{}{}{within}", args.prune.flags(), accept_flag(&answer)));
    }
    Ok(if does_something { Exit::Changes } else { Exit::Done })
}

fn rollouts(desired: &DesiredObjects) -> BTreeMap<AppId, RolloutSpec> {
    let apps = desired.documents.apps.iter().map(|loaded| &loaded.app);
    apps.filter(|app| !app.spec.rollout.is_usual()).map(|app| (app.id(), app.spec.rollout.clone())).collect()
}

async fn hint_interrupted_releases(answer: &PlanAnswer, session: &Session) -> Result<(), Failure> {
    let client = session.client().await?;
    for object in answer.objects.iter().filter(|object| object.outcome == Written::Changed).take(RELEASES_CHECKED_MAX) {
        if let Some(text) = client.app(&object.app).await.ok().and_then(|app| release::interruption(&app.status)) {
            session.terminal.hint(format!("{} {text}", object.app));
        }
    }
    Ok(())
}

/// Without them the next command would write to the current context.
fn cluster_flags(session: &Session) -> String {
    let Globals { server, data_dir, context, .. } = &session.globals;
    let flags =
        [("server", server.as_deref().map(Path::new)), ("data-dir", data_dir.as_deref()), ("context", context.as_deref().map(Path::new))];
    flags.into_iter().filter_map(|(flag, value)| Some(format!(" --{flag} {}", shell_quoted(value?)))).collect()
}

/// The flag for an apply in which an existing app gains permissions. The first apply of an app needs none.
fn accept_flag(answer: &PlanAnswer) -> &'static str {
    let mut known = answer.objects.iter().filter(|object| object.version != Index(0));
    let gains = known.any(|object| object.permissions.iter().any(|change| change.direction == Direction::Gained));
    if gains { " --accept-permissions" } else { "" }
}

/// # Errors
/// The problems that the server reports, located in the user's files.
pub async fn request_plan(desired: &DesiredObjects, session: &Session) -> Result<PlanAnswer, Failure> {
    let mut request = PlanRequest {
        documents: Vec::new(),
        expect: desired.expected_version,
        artifacts: sources::facts(&desired.artifacts),
        signatures: desired.signatures.found.clone(),
        defaults: desired.defaults(),
    };
    let mut parts = Vec::new();
    for numbers in batches::of_plan(&desired.canonical) {
        request.documents = numbers.iter().map(|number| desired.canonical[*number].clone()).collect();
        parts.push(session.client().await?.plan(&request).await.map_err(|error| desired.failure_of(error, &numbers))?);
    }
    let mut answer = parts.into_iter().reduce(merge).expect("a plan has at least one request");
    answer.objects.retain(|object| !desired.replaced.contains(&object.app));
    desired.refuse_partial_defaults(&answer.effects)?;
    desired.add_origins(&mut answer.effects);
    Ok(answer)
}

/// Both answers may describe the same shared objects.
fn merge(mut whole: PlanAnswer, mut part: PlanAnswer) -> PlanAnswer {
    part.values.retain(|value| !whole.values.contains(value));
    part.effects.retain(|effect| !whole.effects.contains(effect));
    whole.objects.extend(part.objects);
    whole.values.extend(part.values);
    whole.waits.extend(part.waits);
    whole.effects.extend(part.effects);
    whole
}

impl PlanFile {
    fn new(desired: &DesiredObjects, answer: &PlanAnswer) -> Self {
        let mut documents = desired.canonical.clone();
        for document in &mut documents {
            let version = version_of(document, answer);
            document["metadata"]["resourceVersion"] = serde_json::json!(version);
        }
        let absolute = |artifact: &Artifact| std::path::absolute(&artifact.path).unwrap_or_else(|_| artifact.path.clone());
        let local = desired.artifacts.iter().filter(|(digest, _)| !desired.remote.contains_key(digest));
        let sources = local.map(|(digest, artifact)| (*digest, absolute(artifact))).collect();
        let extended = desired.artifacts.iter().filter(|(_, artifact)| !artifact.added.is_empty());
        let site_files = extended.map(|(digest, artifact)| (*digest, artifact.added.clone())).collect();
        let (remote, inputs, directories) = (desired.remote.clone(), desired.documents.inputs.clone(), desired.directories.clone());
        Self { version: PLAN_FILE_VERSION, index: answer.index, documents, sources, remote, site_files, inputs, directories }
    }

    fn write(&self, path: &Path) -> Result<(), Failure> {
        let text = serde_json::to_string_pretty(self).expect("a plan has string keys only");
        std::fs::write(path, text + "\n")
            .map_err(|error| Failure::new(Exit::Error, format!("cannot write {}: {error}", path.display()), ""))
    }

    /// Reads a file of `plan --out`.
    pub fn read(path: &Path) -> Result<Self, Failure> {
        let invalid = |what: String, help: &str| Failure::new(Exit::Error, format!("{}: {what}", path.display()), help);
        let text = std::fs::read(path).and_then(|bytes| Ok(model::syntax::text::decode(bytes)?));
        let text = text.map_err(|error| invalid(format!("cannot read it: {error}"), ""))?;
        let file: Self = serde_json::from_str(&text)
            .map_err(|error| invalid(format!("not a plan: {error}"), "create a plan file with `shoal plan --out`"))?;
        let known = file.version == PLAN_FILE_VERSION;
        if known {
            Ok(file)
        } else {
            Err(invalid(format!("unsupported plan file version {}", file.version), "write it again with this version of shoal"))
        }
    }

    /// # Errors
    /// E0207 for a component file that cannot be read, E0209 for one that changed and for a tag that has moved.
    pub async fn desired_objects(self, session: &Session) -> Result<DesiredObjects, Failure> {
        let mut desired = DesiredObjects { canonical: self.documents, directories: self.directories, ..DesiredObjects::default() };
        let mut add = |digest: Digest, path: PathBuf, bytes: &[u8], packed: Option<Bytes>, change: &str| {
            let packed = sources::converted(bytes).or(packed);
            let bytes = packed.as_deref().unwrap_or(bytes);
            if Digest::of(bytes) != digest {
                let message = format!("`{}` is not the component that was planned: it {change} since", path.display());
                return Err(Failure::from_problem(Problem::new(Code::E0209, message).help("plan again")));
            }
            let facts =
                api::v1::ArtifactFacts { digest, size: bytes.len() as u64, language: None, imports: Vec::new(), exports: Vec::new() };
            desired.artifacts.insert(digest, Artifact { path, facts, packed, added: AddedFiles::new() });
            Ok(())
        };
        for (digest, path) in self.sources {
            let added = self.site_files.get(&digest).cloned().unwrap_or_default();
            let packed = path.is_dir().then(|| static_site::repack(&path, &PrivateFiles::new(&self.inputs), added).unwrap_or_default());
            let bytes = packed.clone().map_or_else(|| std::fs::read(&path).map(Bytes::from), Ok).map_err(|error| {
                let message = format!("cannot read `{}`, a component of the plan: {error}", path.display());
                Failure::from_problem(Problem::new(Code::E0207, message).help("plan again"))
            })?;
            add(digest, path, &bytes, packed, "changed")?;
        }
        let mut downloads = remote::Downloads::new();
        for (digest, source) in self.remote {
            let fetched = remote::fetch(&source, &session.terminal).await.map_err(|problem| Failure::from_problem(*problem))?;
            let shown = source.split('?').next().unwrap_or_default();
            add(digest, shown.into(), &fetched.bytes, Some(fetched.bytes.clone()), "has moved")?;
            downloads.insert(source, fetched);
        }
        Ok(DesiredObjects { signatures: remote::signatures(&mut downloads, session).await?, ..desired })
    }
}

/// The version that the object of `document` had when it was planned.
fn version_of(document: &serde_json::Value, answer: &PlanAnswer) -> Option<Index> {
    let text = |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned();
    let namespace = text(&document["metadata"]["namespace"]);
    let name = text(&document["metadata"]["name"]);
    let id: AppId = format!("{namespace}/{name}").parse().ok()?;
    match document["kind"].as_str().map_or(Some(Kind::App), Kind::named)? {
        Kind::App | Kind::Job => answer.objects.iter().find(|object| object.app == id).map(|object| object.version),
        kind => answer.values.iter().find(|value| value.kind == kind.name() && value.name == id.to_string()).map(|value| value.version),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn next_command_accepts_gained_permissions() {
        let check = |version: u64, direction: &str, expected: &str| {
            let permission = serde_json::json!({"component": "web", "direction": direction, "what": "reach https://a.example:443"});
            let object = serde_json::json!({"app": "hello", "outcome": "changed", "version": version, "revision": 2, "changes": [],
                "placements": [], "stops": [], "compile": [], "permissions": [permission]});
            let answer = serde_json::json!({"index": 9, "objects": [object], "waits": []});
            assert_eq!(accept_flag(&serde_json::from_value(answer).expect("valid API JSON")), expected, "{version} {direction}");
        };
        check(7, "gained", " --accept-permissions");
        check(7, "lost", "");
        check(0, "gained", "");
    }

    #[tokio::test]
    async fn rejects_plan_after_component_changed() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let wasm = directory.path().join("a.wasm");
        let plan = directory.path().join("p.json");
        std::fs::write(&wasm, b"one").expect("written");
        let sources = BTreeMap::from([(Digest::of(b"one"), wasm.clone())]);
        std::fs::write(&plan, serde_json::json!({"version": 1, "index": 3, "documents": [], "sources": sources}).to_string())
            .expect("written");
        let session = Session::with_server(
            Default::default(),
            crate::terminal::Terminal::detect(true).into(),
            api::client::Server::Socket(plan.clone()),
        );
        assert!(PlanFile::read(&plan).expect("a plan").desired_objects(&session).await.is_ok());
        std::fs::write(&wasm, b"two").expect("written");
        let failure = PlanFile::read(&plan).expect("a plan").desired_objects(&session).await.expect_err("another component");
        assert!(failure.render(false).contains("E0209"), "{}", failure.render(false));
        std::fs::write(&plan, r#"{"version": 9, "index": 1, "documents": [], "sources": {}}"#).expect("written");
        assert!(PlanFile::read(&plan).is_err());
    }
}
