//! Caches the parsed apps of revisions.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use antidote::Mutex;
use api::pace::Pace;
use model::{
    app::App,
    frozen::Frozen,
    id::{AppId, RevisionNumber},
};
use state::Revision;

use crate::views::limits::{APPS_CACHED_LARGE_MAX, APPS_CACHED_MAX};

/// With the frozen spec as a check: a deleted app can return with the same revision numbers.
type CachedApps = HashMap<(AppId, RevisionNumber), (Arc<Frozen>, Arc<App>)>;

#[derive(Debug, Default)]
pub struct AppCache {
    parsed: Mutex<CachedApps>,
    is_large: AtomicBool,
}

impl AppCache {
    /// Sizes the cache for a cluster of `pace`.
    pub fn set_pace(&self, pace: Pace) {
        self.is_large.store(pace == Pace::Slow, Relaxed);
    }

    /// The app of `revision`. `None` if this version cannot read it.
    pub fn get(&self, revision: &Revision) -> Option<Arc<App>> {
        let key = (revision.app.clone(), revision.number);
        let mut parsed = self.parsed.lock();
        if let Some((frozen, app)) = parsed.get(&key)
            && Arc::ptr_eq(frozen, &revision.frozen)
        {
            return Some(app.clone());
        }
        let app: App = serde_json::from_str(&revision.frozen.canonical)
            .inspect_err(|error| tracing::error!(app.id = %revision.app, app.revision = revision.number.0, error = %error, "a frozen app cannot be read"))
            .ok()?;
        let app = Arc::new(app);
        if parsed.len() >= if self.is_large.load(Relaxed) { APPS_CACHED_LARGE_MAX } else { APPS_CACHED_MAX } {
            parsed.clear();
        }
        parsed.insert(key, (revision.frozen.clone(), app.clone()));
        Some(app)
    }
}
