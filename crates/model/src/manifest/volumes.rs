//! The rules for Volumes, and for the components that mount them.

use std::collections::BTreeMap;

use super::{
    field_path::component_path,
    finding::{Check, Finding, clip},
    http_syntax::file_path,
};
use crate::{
    Code,
    app::{App, Component},
    kinds::Kind,
    limits::{PROVIDED_BYTES_MAX, STORAGE_BYTES_MAX, VOLUME_BYTES_MIN, VOLUME_PATHS_MAX},
    placement::Regions,
    problem::Problem,
    quantity::Millis,
    rollout::{RolloutSpec, Strategy},
    scale::Scale,
    volume::{Volume, VolumeMount},
};

const SCALE_HELP: &str = "write   scale: {replicas: 1}   or keep the data in a Store or a database, which several instances can share";

/// What is wrong with `volume`.
pub(super) fn volume(volume: &Volume) -> Vec<Finding> {
    let (name, provider, max_bytes) = (&volume.metadata.name, volume.spec.provider.as_ref(), volume.spec.max_bytes);
    let mut check = Check::default();
    check.metadata(&volume.metadata);
    check.provider(Kind::Volume, name, provider);
    let most = if provider.is_some() { PROVIDED_BYTES_MAX } else { STORAGE_BYTES_MAX };
    if !(VOLUME_BYTES_MIN..=most).contains(&max_bytes) {
        let problem = Problem::new(Code::E0106, format!("`maxBytes` of the Volume `{name}` is {max_bytes}")).label("out of range");
        let more = if provider.is_none() && max_bytes > most { "; a larger size requires a `provider`" } else { "" };
        check.add(problem.help(format!("write {VOLUME_BYTES_MIN} to {most}{more}")), "spec.maxBytes".to_owned());
    }
    check.findings
}

/// Whether `path` is `directory` or lies below it.
fn is_within(path: &str, directory: &str) -> bool {
    path.strip_prefix(directory).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Checks that a directory can be mounted at `path`. The error is the remedy.
fn mount_path(path: &str) -> Result<(), &'static str> {
    file_path(path)?;
    match path {
        "/" => Err("mount it at a directory such as /data: the root also holds the program's own files"),
        _ if path.ends_with('/') => Err("write it without the `/` at its end"),
        _ if is_within(path, "/tmp") => Err("mount it at a directory such as /data: `/tmp` is in the memory of each sandbox"),
        _ => Ok(()),
    }
}

impl Check {
    pub(super) fn volumes(&mut self, app: &App) {
        let mut users = BTreeMap::new();
        for (name, component) in app.spec.components.iter().filter(|(_, component)| component.upstream.is_none()) {
            let Some(mount) = &component.volume else { continue };
            self.mounts(name.as_str(), component, mount);
            if app.spec.job.is_none() {
                self.single_instance(name.as_str(), component);
            }
            if let Some(first) = users.insert(&mount.to, name) {
                let problem = Problem::new(Code::E0112, format!("components `{first}` and `{name}` both mount the Volume `{}`", mount.to));
                let help = "give each its own Volume, or let one call the other through `links.http`";
                self.add(problem.help(help), component_path(name.as_str(), "volume.to"));
            }
        }
        let Some(name) = users.values().next() else { return };
        match &app.spec.job {
            Some(job) if job.parallelism > 1 => {
                let problem = Problem::new(Code::E0112, "the Job has a `volume`, so its tasks cannot run in parallel");
                self.add(problem.help("remove `parallelism`: the tasks then run one after the other"), "spec.parallelism".to_owned());
            }
            Some(_) => {}
            None => self.single_revision(name.as_str(), &app.spec.rollout),
        }
    }

    fn mounts(&mut self, name: &str, component: &Component, mount: &VolumeMount) {
        if !(1..=VOLUME_PATHS_MAX).contains(&mount.paths.len()) {
            let problem = Problem::new(Code::E0106, format!("`volume` of component `{name}` has {} paths", mount.paths.len()));
            let help = format!("mount 1 to {VOLUME_PATHS_MAX} directories:   paths: {{data: /data}}");
            return self.add(problem.help(help), component_path(name, "volume.paths"));
        }
        let mut valid: Vec<&str> = Vec::new();
        for (directory, path) in &mount.paths {
            let at = component_path(name, &format!("volume.paths.{directory}"));
            if let Err(help) = mount_path(path) {
                let problem = Problem::new(Code::E0106, format!("component `{name}` cannot mount a Volume at `{}`", clip(path)));
                self.add(problem.label("invalid").help(help), at);
            } else if let Some(other) = valid.iter().find(|other| is_within(path, other) || is_within(other, path)) {
                let problem = Problem::new(Code::E0106, format!("the mounts `{other}` and `{path}` of component `{name}` overlap"));
                self.add(problem.help("keep only the outer one, or move one of them to another path"), at);
            } else {
                valid.push(path);
            }
        }
        for path in valid {
            // An entry that is not stored yet may be a directory. Its files are checked once they are listed.
            if let Some(index) = component.files.iter().position(|file| file.source.digest().is_some() && is_within(path, &file.to)) {
                let message = format!("the mount `{path}` of component `{name}` needs a directory where `files[{index}]` is a file");
                let problem = Problem::new(Code::E0112, message);
                let help = "mount the directory that contains the file";
                self.add(problem.help(help), component_path(name, &format!("files[{index}].to")));
            }
        }
    }

    fn single_instance(&mut self, name: &str, component: &Component) {
        let scale = match component.scale {
            Scale::PerNode => Some("scale.perNode"),
            Scale::Fixed { instances: 2.. } => Some("scale.replicas"),
            Scale::Auto(auto) if auto.min > 1 => Some("scale.min"),
            Scale::Auto(auto) if auto.max > 1 => Some("scale.max"),
            Scale::Unset | Scale::Fixed { .. } | Scale::Auto(_) => None,
        };
        let has_sandboxes = component.reuse.as_ref().is_some_and(|reuse| reuse.sandboxes > Some(1));
        let is_everywhere = component.placement.regions == Some(Regions::All);
        let conflicts = [
            scale.map(|field| (field, "instance", SCALE_HELP)),
            is_everywhere.then_some(("placement.regions", "instance", "remove `regions`; choose one region with `nodeSelector`")),
            has_sandboxes.then_some(("reuse.sandboxes", "sandbox", "remove `sandboxes`, or write 1")),
        ];
        for (field, noun, help) in conflicts.into_iter().flatten() {
            let message = format!("component `{name}` has a `volume`, so it cannot have more than one {noun}");
            self.add(Problem::new(Code::E0112, message).help(help), component_path(name, field));
        }
        if component.placement.regions == Some(Regions::Load) && component.placement.rebalance != Some(true) {
            let message = format!("component `{name}` has a `volume`, so it does not move to the region of its load");
            let help = "remove `regions`, or add   rebalance: true   to allow moves, each of which pauses the component";
            self.add(Problem::new(Code::E0112, message).help(help), component_path(name, "placement.regions"));
        }
    }

    /// Refuses the settings that need two revisions at once.
    fn single_revision(&mut self, name: &str, rollout: &RolloutSpec) {
        let usual = RolloutSpec::usual();
        let conflicts = [
            ("steps", !rollout.steps.is_empty()),
            ("strategy", rollout.steps.is_empty() && rollout.strategy != Strategy::Rolling),
            ("autoRollback", rollout.auto_rollback),
            ("watch", rollout.watch != usual.watch && rollout.watch != Millis(0)),
            ("gate", rollout.gate != usual.gate),
        ];
        for (field, _) in conflicts.into_iter().filter(|(_, is_set)| *is_set) {
            let message = format!("`rollout.{field}` needs two revisions at once, and only one can hold the Volume of component `{name}`");
            let help = format!("remove `{field}`, or move `{name}` to its own app; `shoal rollout undo` returns to an earlier revision");
            self.add(Problem::new(Code::E0112, message).help(help), format!("spec.rollout.{field}"));
        }
    }
}
