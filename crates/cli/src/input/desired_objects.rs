//! The objects that a command writes or plans, from manifests to canonical JSON.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    path::PathBuf,
};

use api::{
    client::ClientError,
    v1::{Effect, SecretKey},
};
use futures_util::{StreamExt, TryStreamExt, stream};
use model::{
    app::{Component, Source},
    id::{AppId, Digest, Index, Name},
    object::Limits,
};

use super::{
    artifact::Artifacts,
    builds::{self, Builds},
    documents::{Documents, FileArgs},
    read_values, remote, sources,
};
use crate::{
    failure::{Exit, Failure},
    output::plan_text,
    session::{self, Session},
    spin,
};

/// Namespaces requested at the same time.
const NAMESPACE_REQUESTS_MAX: usize = 16;

/// What to write: canonical JSON, the files behind it and the manifests it came from.
#[derive(Default)]
pub struct DesiredObjects {
    /// One per object. Secrets contain their values.
    pub canonical: Vec<serde_json::Value>,
    /// The apps at the end of `canonical` that only give up their routes before they are pruned. Results leave them out.
    pub replaced: BTreeSet<AppId>,
    /// The files of the components by digest.
    pub artifacts: Artifacts,
    /// The remote sources as they are written, by the digest of their component.
    pub remote: BTreeMap<Digest, String>,
    /// Of those, where the Cluster demands any.
    pub signatures: remote::Signatures,
    /// The directory of the manifest of each App and Job.
    pub directories: BTreeMap<AppId, PathBuf>,
    /// The manifests, to locate problems in them; empty when the objects did not come from YAML.
    pub documents: Documents,
    /// The app must still have this version.
    pub expected_version: Option<Index>,
    /// Accepts permissions that the apps gain.
    pub accept_permissions: bool,
    /// On a terminal, asks before a change that affects stored messages or keys, a host or a stored secret.
    pub confirm_data_changes: bool,
}

/// Documents may contain secret values, so only their number is shown.
impl fmt::Debug for DesiredObjects {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("DesiredObjects")
            .field("documents", &self.documents)
            .field("expect", &self.expected_version)
            .finish_non_exhaustive()
    }
}

impl DesiredObjects {
    /// Loads everything that `args` names and checks it locally.
    ///
    /// # Errors
    /// The problems of all documents and components together.
    pub async fn load(args: &FileArgs, builds: Builds, session: &Session) -> Result<Self, Failure> {
        let (terminal, namespace) = (&session.terminal, session.globals.namespace.as_ref());
        let mut args = if builds == Builds::Run { args.clone().buffer_pipes()? } else { args.clone() };
        for file in &mut args.files {
            *file = spin::registry_app::local(file.clone(), terminal).await?;
        }
        if builds == Builds::Run {
            builds::run_all(&builds::of(&Documents::load(&args, namespace)?).collect::<Vec<_>>(), terminal).await?;
        }
        // A build may make files that the patterns of a Spin app match.
        let documents = Documents::load(&args, namespace)?;
        if builds == Builds::RefuseOutdated {
            builds::refuse_outdated(&documents)?;
        }
        builds::refuse_unexplained_outputs(&documents, builds)?;
        for (object, warning) in documents.plaintext_secrets() {
            terminal.hint(plan_text::warning(&object, &warning, terminal.err_color));
        }
        Self::resolve(documents, session).await
    }

    /// Resolves the components of `documents`. Asks the server first for the limits of their namespaces, because the
    /// checks need them.
    ///
    /// # Errors
    /// The problems of all components together.
    pub async fn resolve(mut documents: Documents, session: &Session) -> Result<Self, Failure> {
        documents.warn_of_skipped(&session.terminal);
        read_values::read(&mut documents)?;
        crate::previous_release::refuse_omitted_settings(&documents, session).await?;
        let limits = namespace_limits(documents.namespaces_without_limits(), session).await?;
        documents.apply_limits(limits)?;
        for (app, warning) in documents.written_without_effect() {
            session.terminal.hint(plan_text::warning(&app, &warning, session.terminal.err_color));
        }
        let mut downloads = remote::fetch_all(&mut documents, &session.terminal).await?;
        let signatures = remote::signatures(&mut downloads, session).await?;
        let artifacts = sources::resolve(&mut documents, &downloads)?;
        documents.notes.iter().for_each(|note| session.terminal.hint(format!("note: {note}")));
        let written =
            |from: &String| downloads.iter().find(|(_, fetched)| fetched.pinned.to_string() == *from).map(|(text, _)| text.clone());
        let components = documents.apps.iter().flat_map(|loaded| loaded.app.spec.components.values());
        let remote = components.flat_map(Component::parts).filter_map(|part| match part.source {
            Source::Digest { digest, from } => Some((*digest, written(from)?)),
            Source::File(_) | Source::Remote(_) | Source::Absent => None,
        });
        let remote = remote.collect();
        for (app, warning) in sources::warnings(&documents, &artifacts) {
            session.terminal.hint(plan_text::warning(&app, &warning, session.terminal.err_color));
        }
        Ok(Self {
            canonical: documents.canonical(),
            replaced: BTreeSet::new(),
            artifacts,
            remote,
            signatures,
            directories: documents
                .apps
                .iter()
                .map(|loaded| (loaded.app.id(), loaded.directory.canonicalize().unwrap_or_default()))
                .collect(),
            documents,
            expected_version: None,
            accept_permissions: false,
            confirm_data_changes: false,
        })
    }

    /// The values that must replace no stored value.
    pub fn defaults(&self) -> Vec<SecretKey> {
        self.documents.defaulted.iter().map(|(key, _)| key.clone()).collect()
    }

    /// A stored value is kept as a whole, so it can neither take a given part nor become part of another value.
    pub fn refuse_partial_defaults(&self, effects: &[Effect]) -> Result<(), Failure> {
        let (kept, written): (Vec<_>, Vec<_>) =
            self.documents.defaulted.iter().partition(|(key, _)| effects.contains(&Effect::SecretKept(key.clone())));
        let ignores_given = kept.iter().find(|(_, origin)| !origin.given.is_empty());
        let ignores_stored = written.iter().find(|(key, origin)| {
            kept.iter().any(|(other, stored)| other.secret == key.secret && stored.secret_defaults.is_subset(&origin.secret_defaults))
        });
        let Some((SecretKey { secret, key, .. }, origin)) = ignores_given.or(ignores_stored) else { return Ok(()) };
        let flags: String = origin.secret_defaults.iter().map(|name| format!(" --var {name}=VALUE")).collect();
        let message = format!("`{key}` of secret {secret} is built from variables, and would get a default instead of a stored value");
        Err(Failure::new(Exit::Error, message, format!("give all of its secret variables:  {flags}")))
    }

    /// Tells the effects on Secrets where their new values are from.
    pub fn add_origins(&self, effects: &mut [Effect]) {
        for effect in effects {
            if let Effect::SecretReplaced(replaced) = effect {
                let own = self.documents.secret_keys.iter().find(|own| (&own.secret, &own.key) == (&replaced.secret, &replaced.key));
                replaced.from = own.and_then(|own| own.from.clone());
            }
        }
    }

    /// Converts an error of the server into a failure that locates each problem in the user's files.
    pub fn failure(&self, error: ClientError) -> Failure {
        self.failure_of(error, &[])
    }

    /// As [`Self::failure`], for a request that has only the documents with these `numbers`.
    pub fn failure_of(&self, error: ClientError, numbers: &[usize]) -> Failure {
        match error {
            ClientError::Refused { error, .. } if !error.details.problems.is_empty() => {
                let problems = error.details.problems.into_iter().map(|found| {
                    let number = numbers.get(found.document).copied().unwrap_or(found.document);
                    (number, self.signatures.explain(found.problem, self.canonical.get(number)))
                });
                self.documents.failure(problems.collect())
            }
            ClientError::Refused { error, .. } => session::refused(*error),
            other => other.into(),
        }
    }
}

/// The default limits that the server reports for these namespaces.
async fn namespace_limits(homes: BTreeSet<Name>, session: &Session) -> Result<BTreeMap<Name, Limits>, Failure> {
    if homes.is_empty() {
        return Ok(BTreeMap::new());
    }
    let client = session.client().await?;
    let asked = homes.into_iter().map(|home| async move {
        let found = client.namespace(&home).await?;
        Ok::<_, Failure>((home, found.map(|found| found.spec.limits).unwrap_or_default()))
    });
    stream::iter(asked).buffer_unordered(NAMESPACE_REQUESTS_MAX).try_collect().await
}
