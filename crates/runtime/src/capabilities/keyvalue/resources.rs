//! What the interfaces of WASI and Spin share: opening a bucket, and resources in the table of the sandbox.

use std::{sync::Arc, time::Duration};

use storage::{
    Entry, KeyValue, ListQuery, Page, StoreError, StoreFuture,
    command::{Write, Written},
};
use wasmtime::{
    StoreContextMut,
    component::{ComponentNamedList, Lift, LinkerInstance, Lower, Resource, ResourceType},
};

use super::{LinkedBuckets, bucket::Bucket, limited::Limited};
use crate::{
    capabilities::{denial_log::DenialLog, host_state::HostState},
    logs::SandboxLog,
};

/// Logs why a write was denied: the interfaces have no place for the reason.
struct LoggedBucket {
    bucket: Arc<dyn KeyValue>,
    log: SandboxLog,
    denials: DenialLog,
}

impl KeyValue for LoggedBucket {
    fn get(&self, key: String) -> StoreFuture<'_, Option<Entry>> {
        self.bucket.get(key)
    }

    fn get_current(&self, key: String) -> StoreFuture<'_, Option<Entry>> {
        self.bucket.get_current(key)
    }

    fn list(&self, query: ListQuery, wait: Duration) -> StoreFuture<'_, Page> {
        self.bucket.list(query, wait)
    }

    fn write(&self, writes: Vec<Write>) -> StoreFuture<'_, Vec<Written>> {
        Box::pin(async move {
            let written = self.bucket.write(writes).await;
            if let Err(error @ StoreError::Denied(_)) = &written {
                self.denials.log(&self.log, || format!("{}: {error}", error.code()));
            }
            written
        })
    }
}

/// Opens the bucket of the link `name`; none without such a link. The empty name is `default`.
pub(super) fn open(host: &mut HostState, name: &str) -> wasmtime::Result<Option<Resource<Bucket>>> {
    let name = if name.is_empty() { "default" } else { name };
    let LinkedBuckets { links, denials } = &host.keyvalue;
    // Labels of Spin may have underscores and capitals, and link names may not.
    let link: String = name.chars().take(64).map(|letter| if letter == '_' { '-' } else { letter.to_ascii_lowercase() }).collect();
    let Some(bucket) = links.get(link.as_str()) else {
        denials.log(&host.log, || {
            let link = link.escape_debug();
            let line = format!("links: {{store: {{{link}: {{to: STORE, bucket: BUCKET, access: write}}}}}}");
            format!(
                "E0204: `{}` opens the store `{link}` and has no such link; in the component, complete this line:\n  {line}",
                host.log.component()
            )
        });
        return Ok(None);
    };
    Ok(Some(host.table.push(Bucket::new(Arc::new(LoggedBucket {
        bucket: Arc::clone(bucket),
        log: host.log.clone(),
        denials: DenialLog::default(),
    })))?))
}

pub(super) type Store<'a> = StoreContextMut<'a, HostState>;

/// Defines a resource that lives in the table of the sandbox.
pub(super) fn define_resource<R: Send + 'static>(interface: &mut LinkerInstance<'_, HostState>, name: &str) -> wasmtime::Result<()> {
    interface.resource(name, ResourceType::host::<R>(), |mut store, dropped| {
        store.data_mut().table().delete(Resource::<R>::new_own(dropped))?;
        Ok(())
    })
}

/// Defines a function that blocks its guest. `call` reads what it needs from the sandbox and returns the work.
pub(super) fn define_blocking<P, T, E, F>(
    interface: &mut LinkerInstance<'_, HostState>,
    name: &str,
    call: fn(&HostState, P) -> wasmtime::Result<F>,
) -> wasmtime::Result<()>
where
    P: ComponentNamedList + Lift + 'static,
    T: Lower + 'static,
    E: Lower + From<StoreError> + 'static,
    F: Future<Output = Result<T, E>> + Send + 'static,
{
    interface.func_wrap_async(name, move |store: Store<'_>, Limited(parameters): Limited<P>| {
        let work = parameters.map(|parameters| call(store.data(), parameters));
        Box::new(async move {
            Ok((match work {
                Ok(work) => work?.await,
                Err(error) => Err(E::from(error)),
            },))
        })
    })
}
