//! The key-value interfaces of WASI and of Spin over the buckets under `links.store`. A guest opens a bucket by the name of
//! its link.

mod bucket;
pub(super) mod linker;
mod spin;
mod wasi;

use std::{collections::BTreeMap, sync::Arc};

use model::id::Name;
use storage::KeyValue;
use wasmtime::{
    StoreContextMut,
    component::{ComponentNamedList, Lift, LinkerInstance, Lower, Resource, ResourceType},
};

use self::bucket::Bucket;
use super::{capability::Capability, denial_log::DenialLog, host_context::HostContext, host_state::HostState};
use crate::{error::OpenError, logs::SandboxLog, program_config::ProgramConfig};

pub(super) struct KeyValues;

type Links = BTreeMap<Name, Arc<dyn KeyValue>>;

pub(super) struct LinkedBuckets {
    links: Arc<Links>,
    denials: DenialLog,
}

impl Capability for KeyValues {
    type Grant = Arc<Links>;
    type State = LinkedBuckets;

    fn grant(config: &ProgramConfig, _: &HostContext) -> Result<Arc<Links>, OpenError> {
        Ok(Arc::new(config.buckets.clone()))
    }

    fn build(grant: &Arc<Links>, _: &SandboxLog) -> LinkedBuckets {
        LinkedBuckets { links: Arc::clone(grant), denials: DenialLog::default() }
    }
}

/// Opens the bucket of the link `name`; none without such a link. The empty name is `default`.
fn open(host: &mut HostState, name: &str) -> wasmtime::Result<Option<Resource<Bucket>>> {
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
    Ok(Some(host.table.push(Bucket::new(Arc::clone(bucket)))?))
}

type Store<'a> = StoreContextMut<'a, HostState>;

/// Defines a resource that lives in the table of the sandbox.
fn define_resource<R: Send + 'static>(interface: &mut LinkerInstance<'_, HostState>, name: &str) -> wasmtime::Result<()> {
    interface.resource(name, ResourceType::host::<R>(), |mut store, dropped| {
        store.data_mut().table().delete(Resource::<R>::new_own(dropped))?;
        Ok(())
    })
}

/// Defines a function that blocks its guest. `call` reads what it needs from the sandbox and returns the work.
fn define_blocking<P, R, F>(
    interface: &mut LinkerInstance<'_, HostState>,
    name: &str,
    call: fn(&HostState, P) -> wasmtime::Result<F>,
) -> wasmtime::Result<()>
where
    P: ComponentNamedList + Lift + 'static,
    R: Lower + 'static,
    F: Future<Output = R> + Send + 'static,
{
    interface.func_wrap_async(name, move |store: Store<'_>, parameters: P| {
        let work = call(store.data(), parameters);
        Box::new(async move { Ok((work?.await,)) })
    })
}
