//! `wasi:io`: streams and pollables. Owns the resource table that all capabilities use.

pub(super) mod drop_resource;
pub(super) mod linker;
pub(super) mod ordered_writes;

use wasmtime::component::{HasData, ResourceTable};

use super::{capability::Capability, host_context::HostContext};
use crate::{error::OpenError, limits, logs::SandboxLog, program_config::ProgramConfig};

pub(super) struct Io;

impl HasData for Io {
    type Data<'a> = &'a mut ResourceTable;
}

impl Capability for Io {
    /// Maximum number of resources.
    type Grant = usize;
    type State = ResourceTable;

    fn grant(config: &ProgramConfig, _: &HostContext) -> Result<usize, OpenError> {
        // It also has requests without a client. As the only sandbox of its instance, it may have the open files of many.
        if config.reuse.as_ref().is_some_and(model::app::Reuse::keeps_running) {
            return Ok(limits::HANDLES_MAX);
        }
        let at_once = config.reuse.as_ref().map_or(1, |reuse| reuse.max_concurrent as usize);
        let needed = (at_once * limits::RESOURCES_PER_REQUEST).clamp(limits::RESOURCES_MAX, limits::HANDLES_MAX);
        // With files, each resource may be an open file. A listening program shares what `maxInFlight` sandboxes could open among its own.
        let sandboxes = config.reuse.as_ref().and_then(|reuse| reuse.sandboxes).filter(|_| config.listen.is_some());
        let shares = sandboxes.map_or(1, |sandboxes| (config.max_in_flight / sandboxes.max(1)).max(1) as usize);
        Ok(if config.files.is_some() { needed.min(shares * limits::RESOURCES_WITH_FILES_MAX) } else { needed })
    }

    fn build(most: &usize, _: &SandboxLog) -> ResourceTable {
        let mut table = ResourceTable::with_capacity(limits::RESOURCES_PLANNED);
        table.set_max_capacity(*most);
        table
    }
}
