//! The key-value interfaces of WASI and of Spin over the buckets under `links.store`. A guest opens a bucket by the name of
//! its link.

mod bucket;
mod gated;
mod limited;
pub(super) mod linker;
mod resources;
mod spin;
mod wasi;

use std::{collections::BTreeMap, sync::Arc};

use model::id::Name;
use storage::KeyValue;

use super::{capability::Capability, denial_log::DenialLog, host_context::HostContext};
use crate::{error::OpenError, logs::SandboxLog, program_config::ProgramConfig};

pub(super) struct KeyValues;

type Links = BTreeMap<Name, Arc<dyn KeyValue>>;

pub(super) struct LinkedBuckets {
    links: Arc<Links>,
    denials: DenialLog,
}

impl LinkedBuckets {
    pub(super) fn is_empty(&self) -> bool {
        self.links.is_empty()
    }
}

impl Capability for KeyValues {
    type Grant = Arc<Links>;
    type State = LinkedBuckets;

    fn grant(config: &ProgramConfig, _: &HostContext) -> Result<Arc<Links>, OpenError> {
        let gated = |bucket: &Arc<dyn KeyValue>| match config.gate() {
            Some(volume) => Arc::new(gated::GatedBucket { bucket: Arc::clone(bucket), volume }),
            None => Arc::clone(bucket),
        };
        Ok(Arc::new(config.buckets.iter().map(|(name, bucket)| (name.clone(), gated(bucket))).collect()))
    }

    fn build(grant: &Arc<Links>, _: &SandboxLog) -> LinkedBuckets {
        LinkedBuckets { links: Arc::clone(grant), denials: DenialLog::default() }
    }
}
