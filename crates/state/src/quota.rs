//! Checks an app against the policy of its namespace, with the quota for all apps of the namespace.

use std::cmp::Reverse;

use model::{
    frozen::AppSpecV1,
    id::{AppId, ComponentId, Name},
    quantity::{Bytes, CpuMillis},
};

use crate::{
    app_scale::AppScale,
    command::NamespacePolicy,
    namespace_policy::{PolicyViolation, find_violation},
    record::{AppRecord, Revision},
    refused::Refused,
    replay::Rule,
    state::State,
};

/// Resources of all instances of some apps.
#[derive(Debug, Clone, Copy, Default)]
struct Usage {
    memory_bytes: u64,
    cpu_millis: u64,
    instances: u64,
    apps: u64,
}

impl Usage {
    /// Adds an app in a cluster of `workers`.
    fn add(&mut self, spec: &AppSpecV1, scale: &AppScale, workers: u64) {
        self.apps += 1;
        for component in &spec.components {
            let instances = scale.instances(&component.name, workers);
            self.memory_bytes = self.memory_bytes.saturating_add(component.instance_memory_bytes.saturating_mul(instances));
            self.cpu_millis = self.cpu_millis.saturating_add(u64::from(component.cpu_millis).saturating_mul(instances));
            self.instances = self.instances.saturating_add(instances);
        }
    }
}

impl State {
    /// Refuses `spec` if it violates the policy of its namespace.
    ///
    /// # Errors
    /// The first violation.
    pub fn refuse_policy_violation(&self, app: &AppId, spec: &AppSpecV1, scale: &AppScale) -> Result<(), Refused> {
        let Some(namespace) = self.namespace(&app.namespace) else { return Ok(()) };
        let refused = |component: Option<Name>, violation| Refused::PolicyViolated { app: app.clone(), component, violation };
        if let Some((component, violation)) = find_violation(&namespace.policy, spec) {
            return Err(refused(Some(component), violation));
        }
        // Priorities are in the manifests, which `apply` does not read; see [`Self::quota_violation`].
        let outranks_runs = self.follows(Rule::ServicesOutrankRuns) && self.job(app).is_none();
        let counts = |other: &AppRecord| !outranks_runs || self.job(&other.id).is_none();
        self.over_quota(&namespace.policy, app, (spec, scale), &counts).map_or(Ok(()), |violation| Err(refused(None, violation)))
    }

    /// How the quota would be exceeded if an app became `after`, with the revision `wanted`. Runs that give way to it do not count. Reads manifests, so
    /// `apply` must not call it.
    pub fn quota_violation(&self, after: &AppRecord, wanted: &Revision) -> Option<PolicyViolation> {
        let policy = &self.namespace(&after.id.namespace)?.policy;
        let counts = |other: &AppRecord| {
            self.job(&other.id).is_none() || self.revision(&other.id, other.wanted).is_some_and(|job| priority(job) > priority(wanted))
        };
        self.over_quota(policy, &after.id, (&wanted.frozen.spec, &AppScale::of(Some(after))), &counts)
    }

    /// As [`Self::may_resize`], with the priorities of runs.
    pub fn may_grow(&self, component: &ComponentId, instances: u32) -> bool {
        let Some(mut after) = self.app(&component.app).cloned() else { return false };
        after.replicas.insert(component.component.clone(), instances);
        self.may_resize(component, instances)
            && self.revision(&after.id, after.wanted).is_none_or(|wanted| self.quota_violation(&after, wanted).is_none())
    }

    /// How many instances the quota leaves to `job`, after the services and the runs before its own: those of a higher priority, then older ones.
    pub fn quota_left_for(&self, job: &AppRecord) -> Option<u64> {
        let policy = &self.namespace(&job.id.namespace)?.policy;
        let task = self.revision(&job.id, job.wanted)?.frozen.spec.components.first()?;
        let order = |app: &AppRecord| {
            let since = self.job(&app.id)?.open_runs().next()?.index;
            Some((Reverse(priority(self.revision(&app.id, app.wanted)?)), since, app.id.clone()))
        };
        let (own, mut used) = (order(job)?, Usage::default());
        for other in self.apps().filter(|other| other.id.namespace == job.id.namespace) {
            if !self.is_job(other) || order(other).is_some_and(|other| other < own) {
                used.add(
                    &self.revision(&other.id, other.wanted)?.frozen.spec,
                    &AppScale::of(Some(other)),
                    self.worker_count().max(1) as u64,
                );
            }
        }
        let limits = [
            (policy.instances, used.instances, 1),
            (policy.memory_bytes, used.memory_bytes, task.instance_memory_bytes),
            (policy.cpu_millis, used.cpu_millis, task.cpu_millis.into()),
        ];
        limits.into_iter().filter_map(|(limit, used, each)| limit?.saturating_sub(used).checked_div(each)).min()
    }

    /// The quota applies only to an app that asks for more than it has. Otherwise a joining node or a lowered quota
    /// would block changes and undos. The instances of another app count if `counts` says so.
    fn over_quota(
        &self,
        policy: &NamespacePolicy,
        app: &AppId,
        (spec, scale): (&AppSpecV1, &AppScale),
        counts: &dyn Fn(&AppRecord) -> bool,
    ) -> Option<PolicyViolation> {
        let workers = self.worker_count().max(1) as u64;
        let mut before = Usage::default();
        let mut own = Usage::default();
        let mut usage = Usage::default();
        own.add(spec, scale, workers);
        usage.add(spec, scale, workers);
        for other in self.apps().filter(|other| other.id.namespace == app.namespace) {
            let Some(wanted) = self.revision(&other.id, other.wanted).map(|revision| &revision.frozen.spec) else { continue };
            let is_same = other.id == *app;
            if !is_same && !counts(other) {
                usage.apps += 1;
            } else if !is_same {
                usage.add(wanted, &AppScale::of(Some(other)), workers);
            } else if !other.is_deleting {
                before.add(wanted, &AppScale::of(Some(other)), workers);
            }
        }
        let count: fn(u64) -> String = |count| count.to_string();
        let bytes: fn(u64) -> String = |bytes| Bytes(bytes).to_string();
        let millis: fn(u64) -> String = |millis| CpuMillis(u32::try_from(millis).unwrap_or(u32::MAX)).to_string();
        let counts = [
            ("apps", usage.apps, own.apps > before.apps, policy.apps, count),
            ("instances", usage.instances, own.instances > before.instances, policy.instances, count),
            ("of memory", usage.memory_bytes, own.memory_bytes > before.memory_bytes, policy.memory_bytes, bytes),
            ("of processor", usage.cpu_millis, own.cpu_millis > before.cpu_millis, policy.cpu_millis, millis),
        ];
        counts.into_iter().find_map(|(unit, found, is_more, limit, written)| {
            let limit = limit.filter(|limit| is_more && found > *limit)?;
            Some(PolicyViolation::Quota { unit, found: written(found), limit: written(limit) })
        })
    }
}

/// The highest of its components.
fn priority(revision: &Revision) -> u32 {
    revision.frozen.spec.components.iter().map(|component| revision.frozen.placement(&component.name).priority).max().unwrap_or_default()
}
