//! The parts of an app's canonical JSON that `apply` reads, and that keep a stored app safe. They do not depend on the rest of the format.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::{
    app::{Dependency, Source},
    cron::CronTrigger,
    id::Name,
    job::JobSpec,
    placement::Constraints,
    policy::Auth,
    rollout::RolloutSpec,
};

#[derive(Debug, Deserialize)]
pub(super) struct Outline {
    pub(super) spec: OutlineSpec,
}

#[derive(Debug, Deserialize)]
pub(super) struct OutlineSpec {
    pub(super) components: BTreeMap<Name, OutlineComponent>,
    #[serde(default)]
    pub(super) rollout: Option<RolloutSpec>,
    pub(super) job: Option<JobSpec>,
}

#[derive(Debug, Deserialize)]
pub(super) struct OutlineComponent {
    #[serde(default)]
    pub(super) source: Source,
    #[serde(default)]
    pub(super) files: Vec<OutlineFile>,
    #[serde(default)]
    pub(super) uses: BTreeMap<String, Dependency>,
    #[serde(default)]
    pub(super) placement: Constraints,
    #[serde(default)]
    pub(super) links: OutlineLinks,
    pub(super) resources: Option<OutlineResources>,
    pub(super) reuse: Option<OutlineReuse>,
    pub(super) volume: Option<OutlineVolume>,
    #[serde(default)]
    pub(super) routes: Vec<OutlineRoute>,
    pub(super) triggers: Option<OutlineTriggers>,
}

#[derive(Debug, Deserialize)]
pub(super) struct OutlineRoute {
    pub(super) auth: Option<Auth>,
}

#[derive(Debug, Deserialize)]
pub(super) struct OutlineTriggers {
    #[serde(default)]
    pub(super) cron: Vec<CronTrigger>,
    pub(super) messages: Option<serde::de::IgnoredAny>,
}

#[derive(Debug, Deserialize)]
pub(super) struct OutlineVolume {
    pub(super) to: Name,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct OutlineReuse {
    pub(super) keep_running: Option<bool>,
}

#[derive(Debug, Deserialize)]
pub(super) struct OutlineResources {
    pub(super) reserve: Option<u64>,
}

#[derive(Debug, Default, Deserialize)]
pub(super) struct OutlineLinks {
    #[serde(default)]
    pub(super) store: BTreeMap<Name, OutlineStoreLink>,
}

#[derive(Debug, Deserialize)]
pub(super) struct OutlineStoreLink {
    pub(super) to: Name,
    #[serde(default)]
    pub(super) access: String,
}

#[derive(Debug, Deserialize)]
pub(super) struct OutlineFile {
    pub(super) source: Source,
}
