//! Random manifests: every combination of `scale`, `placement`, `resources`, `reuse`, `health`, triggers, links and `rollout`.

use control::{
    admission::scaling::{self, scale_on_apply},
    views::app_cache::AppCache,
};
use model::{
    id::{AppId, Digest},
    manifest::{self, Document},
};
use state::{
    State,
    command::{Change, Deploy, DeployScaled, Undo},
};

use crate::random::Random;

/// An artifact that does not compile.
pub(super) fn broken_artifact() -> Digest {
    Digest::of(b"broken")
}

/// An artifact that compiles, and fails its start.
pub(super) fn unstartable_artifact() -> Digest {
    Digest::of(b"unstartable")
}

/// An artifact that starts, and fails every request.
pub(super) fn failing_artifact() -> Digest {
    Digest::of(b"failing")
}

/// An artifact whose requests only compute.
pub(super) fn computing_artifact() -> Digest {
    Digest::of(b"computing")
}

const ROLLOUTS: [&str; 8] = [
    "{}",
    "{}",
    "{watch: 10s}",
    "{watch: 0s}",
    "{strategy: blueGreen, watch: 10s}",
    "{steps: [{weight: 10, hold: 3s}, {weight: 50, hold: 5s}], watch: 5s}",
    "{steps: [{weight: 0, hold: 2s}, {weight: 30}], watch: 20s}",
    "{steps: [{weight: 50, hold: 4s}], watch: 10s, autoRollback: false}",
];

/// The sections of one component, each empty or a line of YAML; for `placement` and `resources` the fields inside.
#[derive(Debug, Clone)]
struct ComponentDraft {
    name: &'static str,
    source: Digest,
    sections: [&'static str; SECTIONS.len()],
    /// Each empty or a field of `placement`.
    rules: [&'static str; RULES.len()],
    cpu: &'static str,
}

const SECTIONS: [&[&str]; 6] = [
    &[
        "scale: {replicas: 1}",
        "scale: {replicas: 2}",
        "scale: {replicas: 5}",
        "scale: {replicas: 0}",
        "scale: {perNode: true}",
        "scale: {min: 0, max: 12, stabilize: {down: 5s}}",
        "scale: {min: 0, max: 3, stabilize: {down: 15s}}",
        "scale: {min: 1, max: 20, stabilize: {down: 15s}}",
        "scale: {min: 2, max: 6, target: {concurrency: 10}, stabilize: {down: 5s}}",
    ],
    &["", "", "", "nodeSelector: {disk: ssd}", "nodeSelector: {zone: east}", "rebalance: false"],
    &["", "maxInFlight: 20, reserve: 256Mi", "memory: 16Mi, instanceMemory: 16Mi", "instanceMemory: 512Mi"],
    &["", "", "reuse: {mode: serial, sandboxes: 4}", "reuse: {mode: concurrent}"],
    &["", "health: {http: {path: /health}}"],
    &["", "", "", "triggers: {messages: {from: jobs, topic: work}}"],
];

const RULES: [&[&str]; 5] = [
    &["", "", "", "spread: []", "spread: [zone, node]", "spread: [region, zone]", "spread: [node]"],
    &["", "", "", "affinity: [app0/web]"],
    &["", "", "", "", "", "antiAffinity: [web]", "antiAffinity: [app1/web]"],
    &["", "", "tolerations: [{key: team}]", "tolerations: [{key: team, value: db}]"],
    &["", "", "priority: 10", "priority: 100"],
];

const CPUS: [&str; 5] = ["", "", "cpu: 50m", "cpu: 500m", "cpu: 1500m"];

/// The manifest of one app, which changes from deploy to deploy.
#[derive(Debug, Clone)]
pub(super) struct Manifest {
    name: String,
    version: u32,
    /// Whether `rules` and `cpu` of its components are written.
    has_rules: bool,
    rollout: &'static str,
    components: Vec<ComponentDraft>,
}

impl Manifest {
    pub(super) fn draw(name: String, has_rules: bool, random: &mut Random) -> Self {
        let names: &[&str] = if random.chance(300) { &["web", "api"] } else { &["web"] };
        let rollout = random.pick(&ROLLOUTS).unwrap_or_default();
        Self { name, version: 1, has_rules, rollout, components: names.iter().map(|name| draw_component(name, random)).collect() }
    }

    /// A new revision: other code, another section, a component more or less, or only another variable.
    pub(super) fn revise(&mut self, random: &mut Random) {
        self.version += 1;
        let component = random.below(self.components.len() as u64) as usize;
        self.components
            .iter_mut()
            .filter(|draft| [broken_artifact(), failing_artifact()].contains(&draft.source))
            .for_each(|draft| draft.source = draw_source(random));
        match random.below(16) {
            0 => self.components[component].source = broken_artifact(),
            1..=3 => self.components[component].source = draw_source(random),
            4..=6 => {
                let section = random.below(SECTIONS.len() as u64) as usize;
                self.components[component].sections[section] = random.pick(SECTIONS[section]).unwrap_or_default();
            }
            7 if self.components.len() == 1 => self.components.push(draw_component("api", random)),
            7 => self.components.truncate(1),
            8..=10 => self.components[component].source = failing_artifact(),
            11 | 12 => {
                let rule = random.below(RULES.len() as u64) as usize;
                self.components[component].rules[rule] = random.pick(RULES[rule]).unwrap_or_default();
            }
            13 => self.components[component].cpu = random.pick(&CPUS).unwrap_or_default(),
            _ => {}
        }
    }

    pub(super) fn text(&self) -> String {
        let component = |draft: &ComponentDraft| {
            format!("{}: {{source: \"{}\", env: {{V: \"{}\"}}, {}}}", draft.name, draft.source, self.version, self.sections(draft))
        };
        let components: Vec<String> = self.components.iter().map(component).collect();
        format!(
            "{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: {}}}, spec: {{rollout: {}, components: {{{}}}}}}}",
            self.name,
            self.rollout,
            components.join(", ")
        )
    }

    /// Without the rules that a manifest may not combine.
    fn sections(&self, draft: &ComponentDraft) -> String {
        let join = |parts: &[&str]| parts.iter().copied().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(", ");
        let [scale, selector, resources, reuse, health, triggers] = draft.sections;
        let ([mut spread, mut affinity, avoided, tolerations, priority], cpu) =
            if self.has_rules { (draft.rules, draft.cpu) } else { Default::default() };
        if scale.contains("perNode") {
            (spread, affinity) = ("", "");
        }
        if self.name == "app0" && (draft.name == "web" || !avoided.is_empty()) {
            affinity = "";
        }
        let placement = format!("placement: {{{}}}", join(&[selector, spread, affinity, avoided, tolerations, priority]));
        // Every second revision of this app writes to another Store.
        let link = format!("links: {{store: {{data: {{to: s{}, bucket: b, access: write}}}}}}", self.version / 2);
        let links = if self.name == "app2" { link.as_str() } else { "" };
        join(&[links, scale, &placement, &format!("resources: {{{}}}", join(&[resources, cpu])), reuse, health, triggers])
    }
}

/// The change that `shoal apply` would write for the manifest `text`.
pub(super) fn change(text: &str, state: &State) -> Change {
    let app = match manifest::parse(text, "app.yaml", &Default::default()).map(|documents| documents.into_iter().next()) {
        Ok(Some(Document::App(app))) => app,
        other => panic!("{text} is no app: {other:?}"),
    };
    let deploy = Deploy::of(&app).expect("every source is a digest");
    Change::DeployScaled(DeployScaled { deploy, scale: scale_on_apply(state, &app) })
}

/// The change that `shoal rollout undo` would write.
pub(super) fn undo(app: AppId, state: &State) -> Change {
    let apps = AppCache::default();
    scaling::undo(state, &|revision| apps.get(revision), Undo { app, to: None })
}

fn draw_component(name: &'static str, random: &mut Random) -> ComponentDraft {
    let sections = SECTIONS.map(|choices| random.pick(choices).unwrap_or_default());
    let rules = RULES.map(|choices| random.pick(choices).unwrap_or_default());
    ComponentDraft { name, source: draw_source(random), sections, rules, cpu: random.pick(&CPUS).unwrap_or_default() }
}

/// Some apps share their artifact.
fn draw_source(random: &mut Random) -> Digest {
    let number = if random.chance(400) { 0 } else { random.number() };
    Digest::of(&number.to_le_bytes())
}
