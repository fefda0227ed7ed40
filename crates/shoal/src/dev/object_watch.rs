//! Watches Configs, Secrets and Namespaces on the node after an apply failed, because a missing one may be the reason.

use std::{collections::BTreeSet, time::Duration};

use api::{
    client::{Client, Watch, WatchOutput},
    v1::{ObjectEvent, ObjectQuery, Position},
};
use model::{id::Index, kinds::Kind};

/// Kinds that an app may need from other manifests.
const KINDS: [Kind; 3] = [Kind::Config, Kind::Secret, Kind::Namespace];

/// Several objects of one request are one change.
const DEBOUNCE: Duration = Duration::from_millis(80);

pub struct ObjectWatch {
    watch: Option<Watch>,
    changed: BTreeSet<String>,
}

impl ObjectWatch {
    /// Watches for changes after `since`; without it, never reports one.
    pub fn start_after(since: Option<Index>, client: &Client) -> Self {
        let question =
            |since| ObjectQuery { after: Some(Position::after(since)), kind: Some(KINDS.map(Kind::name).join(",")), namespace: None };
        Self { watch: since.map(|since| client.watch(question(since))), changed: BTreeSet::new() }
    }

    /// Waits for changes and names the objects as `secret/db`. Cancel-safe.
    pub async fn changed(&mut self) -> BTreeSet<String> {
        while let Some(watch) = &mut self.watch {
            let next = match self.changed.is_empty() {
                true => Ok(watch.next().await),
                false => tokio::time::timeout(DEBOUNCE, watch.next()).await,
            };
            match next {
                Ok(Ok(WatchOutput::Event(ObjectEvent::Added(object) | ObjectEvent::Modified(object)))) => {
                    self.changed.insert(format!("{}/{}", object.kind.to_lowercase(), object.name));
                }
                Ok(Ok(WatchOutput::Event(_))) => {}
                // The history was compacted, so the changed objects are unknown.
                Ok(Ok(WatchOutput::Compacted)) => return BTreeSet::from(["objects".to_owned()]),
                Ok(Err(_)) => self.watch = None,
                Err(_) => return std::mem::take(&mut self.changed),
            }
        }
        std::future::pending().await
    }
}
