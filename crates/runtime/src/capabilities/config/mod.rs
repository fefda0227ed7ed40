//! The values under `config` and `secrets` of the manifest, for `wasi:config/store` and for Spin's variables.

pub(super) mod linker;

use std::{collections::BTreeMap, sync::Arc};

use super::{capability::Capability, host_context::HostContext};
use crate::{error::OpenError, logs::SandboxLog, program_config::ProgramConfig};

pub(super) struct Config;

/// Created once per program, shared by its sandboxes.
pub(super) struct ConfigValues(Arc<BTreeMap<String, String>>);

impl Capability for Config {
    type Grant = Arc<BTreeMap<String, String>>;
    type State = ConfigValues;

    fn grant(config: &ProgramConfig, _: &HostContext) -> Result<Arc<BTreeMap<String, String>>, OpenError> {
        Ok(Arc::new(config.config.clone()))
    }

    fn build(grant: &Arc<BTreeMap<String, String>>, _: &SandboxLog) -> ConfigValues {
        ConfigValues(Arc::clone(grant))
    }
}
