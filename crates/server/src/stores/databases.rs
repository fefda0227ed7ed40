//! The databases that the providers of Stores and Queues name, each with its connections. Opens their Secrets, which never leave this process.

use std::{collections::BTreeMap, sync::Arc};

use antidote::Mutex;
use arc_swap::ArcSwapOption;
use control::admission::secret_values;
use model::{
    data_parts::DataKind,
    id::{Index, ObjectId},
    provider::{AUTHORITY, DatabaseUrl, PASSWORD, USERNAME},
};
use providers::{Database, Part, Settings, Survey, Watermarks};
use state::{Provided, State};
use storage::{StoreError, Summary};
use tokio::time::{Instant, sleep};
use transport::ClusterKey;

use crate::limits::{DATABASE_SURVEY_PAUSE, READ_BARRIER_MAX};

pub(crate) struct Databases {
    key: ClusterKey,
    watermarks: Watermarks,
    open: Mutex<BTreeMap<Login, Arc<OpenDatabase>>>,
}

/// A new version of the Secret gets new connections.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Login {
    pub(crate) url: String,
    secret: ObjectId,
    version: Option<Index>,
}

pub(crate) struct OpenDatabase {
    pub(crate) login: Login,
    pub(crate) database: Database,
    /// The last look at all that it holds; none before the first.
    pub(crate) survey: ArcSwapOption<Result<Survey, StoreError>>,
}

/// A Store or a Queue in its database.
#[derive(Clone)]
pub(crate) struct Located {
    pub(crate) open: Arc<OpenDatabase>,
    pub(crate) parts: Arc<[Part]>,
}

impl Login {
    pub(crate) fn of(state: &State, provided: &Provided<'_>) -> Self {
        let secret = provided.secret();
        Self { url: provided.provider.url.clone(), version: state.secret(&secret).map(|record| record.version), secret }
    }
}

pub(crate) fn parts_of(provided: &Provided<'_>) -> Vec<Part> {
    let (origin, is_topic) = (provided.provider.origin, provided.kind == DataKind::Queue);
    provided.parts.iter().map(|(name, id)| Part::named(origin, *id, is_topic, &provided.kind.stored_name(provided.id, name))).collect()
}

impl Databases {
    pub(crate) fn new(key: ClusterKey) -> Self {
        Self { key, watermarks: Watermarks::default(), open: Mutex::default() }
    }

    /// None for a bucket or topic of the storage group.
    pub(crate) fn of_part(&self, state: &State, part: u64) -> Option<Result<Located, StoreError>> {
        state.provider_of(part).map(|provided| self.locate(state, &provided))
    }

    pub(crate) fn locate(&self, state: &State, provided: &Provided<'_>) -> Result<Located, StoreError> {
        if state.is_drill() {
            let kind = provided.kind.words()[0];
            return Err(StoreError::Provider(format!("a restore drill does not reach the database of the {kind} `{}`", provided.id)));
        }
        let login = Login::of(state, provided);
        let mut all = self.open.lock();
        let open = match all.get(&login) {
            Some(open) => open.clone(),
            None => {
                let database = Database::open(self.settings(state, &login)?);
                let open = Arc::new(OpenDatabase { login: login.clone(), database, survey: ArcSwapOption::empty() });
                all.insert(login, open.clone());
                open
            }
        };
        Ok(Located { open, parts: parts_of(provided).into() })
    }

    fn settings(&self, state: &State, login: &Login) -> Result<Settings, StoreError> {
        let url: DatabaseUrl = login.url.parse().map_err(|help| StoreError::Provider(format!("`provider.url` cannot be read: {help}")))?;
        let newest = state.secret(&login.secret).and_then(|record| Some((record, record.versions.last()?.number)));
        let values = newest.map(|(record, number)| secret_values::text_values(&self.key, record, number)).unwrap_or_default();
        // A value from a file often ends with a line break.
        let text = |key: &str| values.get(key).map(|value| value.reveal().trim_end_matches(['\r', '\n']).to_owned());
        let needed = |key: &str| {
            let why = format!("the Secret `{}` has no text in `{key}`", login.secret);
            text(key).ok_or_else(|| StoreError::Provider(format!("the database {url} cannot be used: {why}")))
        };
        let (username, password) = (needed(USERNAME)?, needed(PASSWORD)?);
        let cluster = state.cluster().map(|cluster| cluster.id).unwrap_or_default();
        Ok(Settings { url, username, password, authority: text(AUTHORITY), cluster, watermarks: self.watermarks.clone() })
    }

    /// The database with this URL: by a provider, or else one that is still open.
    pub(crate) fn at(&self, state: &State, url: &str) -> Result<Arc<OpenDatabase>, StoreError> {
        let logins = state.provided().filter(|provided| provided.provider.url == url);
        let opened = logins.map(|provided| self.locate(state, &provided).map(|located| located.open));
        // One wrong Secret must not hide the database.
        if let Some(best) =
            opened.max_by_key(|open| open.as_ref().ok().map(|open| open.survey.load().as_deref().is_some_and(Result::is_ok)))
        {
            return best;
        }
        let open = self.all().into_iter().rfind(|open| open.login.url == url);
        open.ok_or_else(|| StoreError::Provider(format!("no Store and no Queue names the database {url}")))
    }

    /// Also those that no provider names any more.
    pub(super) fn all(&self) -> Vec<Arc<OpenDatabase>> {
        self.open.lock().values().cloned().collect()
    }

    /// Its connections end with its last call.
    pub(super) fn close(&self, login: &Login) {
        self.open.lock().remove(login);
    }

    /// The current numbers of a Store or a Queue.
    pub(crate) async fn summary(&self, state: &State, provided: &Provided<'_>) -> Result<Summary, StoreError> {
        let located = self.locate(state, provided)?;
        let parts: Vec<&Part> = located.parts.iter().collect();
        let survey = patiently(|| located.open.database.survey(&parts)).await?;
        survey.foreign.into_values().chain(survey.stalled.into_values()).next().map_or(Ok(survey.summary), Err)
    }

    /// Why calls to `part` fail, by the last survey of its database.
    pub(crate) fn failure(&self, state: &State, part: u64) -> Option<StoreError> {
        let survey = match self.of_part(state, part)? {
            Ok(located) => located.open.survey.load_full()?,
            Err(error) => return Some(error),
        };
        match &*survey {
            Ok(survey) => survey.foreign.get(&part).or(survey.stalled.get(&part)).cloned(),
            Err(StoreError::Unavailable(why)) => Some(StoreError::Provider(why.clone())),
            Err(error) => Some(error.clone()),
        }
    }

    /// Reads the last survey that has `part`, without asking its database. None for a part of the storage group.
    pub(crate) fn surveyed<A>(&self, state: &State, part: u64, read: impl FnOnce(Surveyed<'_>) -> A) -> Option<A> {
        let survey = match self.of_part(state, part)? {
            Ok(located) => located.open.survey.load_full(),
            Err(_) => return Some(read(Surveyed::Failed)),
        };
        Some(read(match survey.as_deref() {
            None | Some(Err(StoreError::Unavailable(_))) => Surveyed::Unknown,
            Some(Ok(survey)) if !survey.foreign.contains_key(&part) => Surveyed::Found(&survey.summary),
            Some(_) => Surveyed::Failed,
        }))
    }
}

pub(crate) enum Surveyed<'a> {
    /// Not asked yet, or slow.
    Unknown,
    /// Calls fail.
    Failed,
    Found(&'a Summary),
}

impl Located {
    pub(crate) fn part(&self, id: u64) -> &Part {
        self.parts.iter().find(|part| part.id == id).expect("it was located by this part")
    }
}

/// Repeats a call of the API to a database while that is worth it. Its error is never one of the storage group.
pub(crate) async fn patiently<A, F: Future<Output = Result<A, StoreError>>>(attempt: impl Fn() -> F) -> Result<A, StoreError> {
    let until = Instant::now() + READ_BARRIER_MAX;
    loop {
        match attempt().await {
            Err(StoreError::Unavailable(why)) if Instant::now() >= until => return Err(StoreError::Provider(why)),
            Err(error @ StoreError::InDoubt(_)) if Instant::now() >= until => return Err(error),
            Err(StoreError::Unavailable(_) | StoreError::InDoubt(_)) => {}
            ended => return ended,
        }
        sleep(DATABASE_SURVEY_PAUSE).await;
    }
}
