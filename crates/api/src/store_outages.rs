//! Which components have lately met a Store or a Queue that was away. An attempt that failed then says nothing about its message or task.

use std::{collections::BTreeMap, pin::pin};

use antidote::Mutex;
use model::id::ComponentId;
use storage::{StoreError, wire::Target};
use tokio::time::{Instant, timeout};

use crate::limits::{STORE_CALL_SLOW, STORE_OUTAGE_KEPT};

/// The last one of each component, with its reason.
#[derive(Default)]
pub(crate) struct Outages(Mutex<BTreeMap<ComponentId, (Instant, String)>>);

impl Outages {
    /// Runs a `call` to `target`. A slow one counts before it ends, since its guest may run out of time first.
    pub(crate) async fn observe<A>(&self, target: &Target, call: impl Future<Output = Result<A, StoreError>>) -> Result<A, StoreError> {
        let (Target::Link { component, name, .. } | Target::QueueLink { component, name, .. }) = target else { return call.await };
        let mut call = pin!(call);
        let answer = loop {
            match timeout(STORE_CALL_SLOW, &mut call).await {
                Ok(answer) => break answer,
                Err(_) => self.record(component, format!("a call over its link `{name}` had no answer for {STORE_CALL_SLOW:?}")),
            }
        };
        if let Err(StoreError::Unavailable(why) | StoreError::InDoubt(why) | StoreError::Provider(why) | StoreError::NotOwner(why)) =
            &answer
        {
            self.record(component, why.clone());
        }
        answer
    }

    pub(crate) fn since(&self, component: &ComponentId, since: Instant) -> Option<String> {
        let all = self.0.lock();
        all.get(component).filter(|(at, _)| *at >= since && at.elapsed() < STORE_OUTAGE_KEPT).map(|(_, why)| why.clone())
    }

    fn record(&self, component: &ComponentId, why: String) {
        let mut all = self.0.lock();
        if all.insert(component.clone(), (Instant::now(), why)).is_none() {
            all.retain(|_, (at, _)| at.elapsed() < STORE_OUTAGE_KEPT);
        }
    }
}
