//! Runs the scripts in tests/scripts, which specify rollouts and placement.
//!
//! A script consists of blocks: commands, `----`, their output, and an empty line. `UPDATE_EXPECT=1` rewrites the
//! output; review the diff.
//!
//! ```text
//! node a memory=1GiB [zone=z] [disk=ssd]  joins a node with labels, or updates it; the first one founds the cluster
//! remove a                                removes a lost node
//! deploy hello web v=1 memory=256MiB      deploys; another v is another revision; web=2 asks for two replicas;
//!                                         route=h.test/v1 adds a route; on:disk=ssd selects nodes by label
//!                                         `pinned` sets `rebalance: false`
//!                                         web.cpu=500 web.priority=9 web.spread=zone,node web.affinity=db
//!                                         web.antiAffinity=shop/db web.tolerations=team=db,batch set rules of `web`
//!                                         web.store=shop gives `web` a link that writes to that Store
//!                                         web.volume=notes mounts that Volume
//! volume notes | borrow notes | return notes   declares a Volume; starts and ends a transfer
//! node a memory=1GiB taint:team=db        a node with a taint; every node has 1000m
//! admits a hello/web [shop/db …]          whether a node with these instances would take one more
//! scale hello web=3 | web=1..6 | web=every-node
//! resize hello/web 4                      sets the size from the autoscaler; without a number removes it
//! undo hello [r1] | delete hello
//! plan                                    plans, shows and applies
//! keep | carry                            saves a plan; applies the saved plan
//! ready hello/web.1 [r2] | ready all      reports a phase; also `stopped`, `unready`, `compiled` and `fail hello/web.1 [r2] E0301 why`
//! silent a | back a                       stops or resumes the reports of a node
//! quiet a | storm                         a node misses reports (`back a` ends it); toggles a mass outage
//! lapsed a                                a node has been quiet for 3 s (`back a` ends it)
//! unheard a                               the leader has not heard the node yet (`back a` ends it)
//! steady                                  all nodes have been live for a while; from now on each plan takes a second
//! open hello/web.1 3 | overloaded hello/web   open requests of an instance; toggles whether requests wait
//! rollout steps=0,10/30s watch=60s manual  of the next deploys: weights with holds; `manual` turns `autoRollback` off
//! busy hello/web | unreported             toggles whether it has requests; whether a load report is missing
//! answers hello/web ..G?                  see `releases::answers`
//! promote hello [--full] | pause hello | resume hello | abort hello
//! cordon a | drain a | uncordon a
//! leave a                                 the node is about to stop
//! later 30s                               advances the time
//! run                                     plans and works until converged
//! nodes                                   counts the instances of each node
//! spares hello                            lists the nodes that precompile
//! show                                    lists apps, placements and pending instances
//! ```

use std::{
    fmt::Write as _,
    fs,
    path::{Path, PathBuf},
};

use model::{
    frozen::{RouteKeyV1, ScaleV1},
    id::{ComponentId, InstanceId, Name, RevisionNumber, Timestamp},
};
use scheduler::{spares::Spares, workload::Workload};
use state::{
    Applied, NodeRecord, Refused, Rollout,
    command::{Availability, Change, PlacementPhase, Plan, PutVolume, SetAvailability, SetScale, TransferAction},
};

use crate::{
    releases,
    support::{TestCluster, TestComponent},
};

#[test]
fn scripts_match_their_recorded_output() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/scripts");
    let list = |path: PathBuf| {
        fs::read_dir(path).expect("each script is in the folder of its subject").map(|entry| entry.expect("a readable directory").path())
    };
    let mut scripts: Vec<PathBuf> = list(directory.clone()).flat_map(list).collect();
    scripts.retain(|path| path.extension().is_some_and(|extension| extension == "txt"));
    scripts.sort();
    assert!(scripts.len() >= 8, "the scripts are in {}", directory.display());
    let update = std::env::var_os("UPDATE_EXPECT").is_some();
    let mut wrong = String::new();
    for path in scripts {
        let written = fs::read_to_string(&path).expect("a readable script");
        let answered = ScriptRunner::new().run_script(&written);
        if written != answered && update {
            fs::write(&path, answered).expect("a writable script");
        } else if written != answered {
            write!(wrong, "{}\n{answered}\n", path.display()).expect("writing to a string");
        }
    }
    assert!(wrong.is_empty(), "the output differs (UPDATE_EXPECT=1 rewrites it):\n{wrong}");
}

struct ScriptRunner {
    cluster: TestCluster,
    saved_plan: Plan,
}

impl ScriptRunner {
    fn new() -> Self {
        Self { cluster: TestCluster::new(), saved_plan: Plan::default() }
    }

    /// Returns the script with its current output.
    fn run_script(&mut self, script: &str) -> String {
        let mut out = String::new();
        let mut answer = String::new();
        let mut skipping = false;
        for line in script.lines() {
            match line {
                "----" => {
                    out.push_str("----\n");
                    out.push_str(&std::mem::take(&mut answer));
                    skipping = true;
                }
                "" => {
                    skipping = false;
                    out.push('\n');
                }
                _ if skipping => {}
                line => {
                    writeln!(out, "{line}").expect("writing to a string");
                    if !line.starts_with('#') {
                        self.run_command(line, &mut answer);
                    }
                }
            }
        }
        assert!(answer.is_empty(), "a block without ---- has output:\n{answer}");
        out
    }

    fn run_command(&mut self, line: &str, out: &mut String) {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words.as_slice() {
            ["node", name, memory, labels @ ..] => self.cluster.join_with(name, bytes(memory.trim_start_matches("memory=")), labels),
            ["scale", app, scales @ ..] => {
                let scale = scales.iter().map(|scale| scale_of(scale)).collect();
                write_outcome(self.cluster.request(Change::SetScale(SetScale { app: app.parse().expect("an app"), scale })), out);
            }
            ["resize", component, instances @ ..] => {
                let component = component.parse().expect("a component");
                self.cluster.resize(&component, instances.first().map(|count| count.parse().expect("a count")));
            }
            ["deploy", app, options @ ..] => self.deploy(app, options, out),
            ["remove", name] => write_outcome(self.cluster.remove(name), out),
            ["undo", app, rest @ ..] => {
                let to = rest.first().map(|number| number.parse().expect("a revision"));
                let undone = self.cluster.undo(&app.parse().expect("an app"), to);
                write_outcome(undone, out);
            }
            ["delete", app] => write_outcome(self.cluster.delete(&app.parse().expect("an app")), out),
            ["plan"] => {
                let plan = self.plan();
                self.apply_plan(plan, out);
            }
            ["keep"] => self.saved_plan = self.cluster.plan(),
            ["carry"] => {
                let plan = std::mem::take(&mut self.saved_plan);
                self.apply_plan(plan, out);
            }
            ["ready", "all"] => self.cluster.run_workers(|_| false),
            [phase @ ("ready" | "unready" | "compiled" | "stopped" | "fail"), instance, rest @ ..] => self.report(phase, instance, rest),
            [verb @ ("cordon" | "drain" | "uncordon"), name] => self.set_availability(verb, name, out),
            ["later", seconds] => {
                let seconds: u64 = seconds.trim_end_matches('s').parse().expect("seconds");
                self.cluster.now = Timestamp(self.cluster.now.0 + seconds * 1_000);
            }
            ["run"] => self.run_until_converged(out),
            ["show"] => self.show(out),
            ["nodes"] => {
                let count = |node: &NodeRecord| format!("{} {}", node.name, self.cluster.state.running_count(node.id));
                writeln!(out, "{}", self.cluster.state.nodes().map(count).collect::<Vec<_>>().join(", ")).expect("writing to a string");
            }
            ["admits", node, components @ ..] => self.admits(node, components, out),
            [verb @ ("volume" | "borrow" | "return"), name] => self.change_volume(verb, name, out),
            ["spares", app] => self.show_spares(app, out),
            ["rollout", options @ ..] => self.cluster.rollout = releases::rollout(options),
            ["answers", component, letters] => releases::answers(&mut self.cluster, &component.parse().expect("a component"), letters),
            [verb @ ("promote" | "pause" | "resume" | "abort"), app, flags @ ..] => {
                write_outcome(self.cluster.request(releases::steer(verb, app, flags)), out);
            }
            other => self.observe(other),
        }
    }

    fn observe(&mut self, words: &[&str]) {
        let (state, observed) = (&self.cluster.state, &mut self.cluster.observed);
        let node = |name: &str| state.node_named(name).expect("a node with this name").id;
        match words {
            ["silent", name] => drop(observed.silent.insert(node(name))),
            ["quiet", name] => drop(observed.quiet.insert(node(name))),
            ["lapsed", name] => [&mut observed.quiet, &mut observed.lapsed].into_iter().for_each(|nodes| nodes.extend([node(name)])),
            ["unheard", name] => drop(observed.unheard.insert(node(name))),
            ["leave", name] => drop(observed.leaving.insert(node(name))),
            ["storm"] => observed.mass_silence = !observed.mass_silence,
            ["steady"] => observed.steady = state.nodes().map(|node| node.id).collect(),
            ["back", name] => [&mut observed.silent, &mut observed.quiet, &mut observed.lapsed, &mut observed.unheard]
                .into_iter()
                .for_each(|nodes| nodes.retain(|other| *other != node(name))),
            ["open", instance, count] => {
                let placements = state.placements().filter(|placement| placement.instance.to_string() == *instance);
                observed.open_requests.extend(placements.map(|placement| (placement.id, count.parse::<u32>().expect("a count"))));
            }
            ["overloaded", component] => observed.overloaded = &observed.overloaded ^ &[component.parse().expect("a component")].into(),
            ["busy", component] => observed.releases.busy = &observed.releases.busy ^ &[component.parse().expect("a component")].into(),
            ["unreported"] => observed.releases.is_complete ^= true,
            other => panic!("no such command: {other:?}"),
        }
    }

    fn change_volume(&mut self, verb: &str, name: &str, out: &mut String) {
        let id = name.parse().expect("a Volume");
        let open = self.cluster.state.volume(&id).and_then(|volume| Some(volume.transfer.as_ref()?.id)).unwrap_or_default();
        let change = match verb {
            "borrow" => Change::TransferVolume(id, TransferAction::Borrow),
            "return" => Change::TransferVolume(id, TransferAction::Return { transfer: open, is_initialized: false }),
            _ => Change::PutVolume(PutVolume {
                id,
                metadata: Default::default(),
                max_bytes: 1 << 20,
                provider: None,
                expected_version: None,
            }),
        };
        if let Err(refused) = self.cluster.request(change) {
            write_outcome(Err(refused), out);
        }
    }

    fn plan(&mut self) -> Plan {
        if !self.cluster.observed.steady.is_empty() {
            self.cluster.now = Timestamp(self.cluster.now.0 + 1_000);
        }
        self.cluster.plan()
    }

    fn admits(&self, node: &str, components: &[&str], out: &mut String) {
        let state = &self.cluster.state;
        let workload = |text: &&str| {
            let id: ComponentId = text.parse().expect("a component");
            Workload::named(state, &id, state.app(&id.app).expect("it exists").wanted).expect("it exists")
        };
        let workloads: Vec<_> = components.iter().map(workload).collect();
        let answer = scheduler::rules::admits(state, state.node_named(node).expect("a node"), &workloads[0], &workloads[1..]);
        let text = |cause| scheduler::pending::PendingReason::Instances { missing: 1, size: 1, cause, excluded: None }.to_string();
        writeln!(out, "{}", answer.map_or_else(text, |()| "yes".to_owned())).expect("writing to a string");
    }

    fn show_spares(&self, app: &str, out: &mut String) {
        let state = &self.cluster.state;
        let app = state.app(&app.parse().expect("an app")).expect("it exists");
        let revision = state.revision(&app.id, app.wanted).expect("it is kept");
        let spares = Spares::of(state, app, revision, &revision.frozen.spec.components[0]);
        let mut nodes = spares.among(&state.nodes().map(|node| node.id).collect::<Vec<_>>()).0;
        nodes.sort();
        assert_eq!(nodes, state.nodes().map(|node| node.id).filter(|node| spares.contains(*node)).collect::<Vec<_>>());
        writeln!(out, "spares: [{}]", nodes.into_iter().map(|node| self.cluster.node_name(node)).collect::<Vec<_>>().join(" "))
            .expect("writing to a string");
    }

    fn deploy(&mut self, app: &str, options: &[&str], out: &mut String) {
        self.cluster.observed.releases.evidence.clear();
        self.cluster.rules.clear();
        let mut version = 1;
        let mut memory = 100 << 20;
        let mut routes = Vec::new();
        let mut counts = Vec::new();
        let mut label = None;
        for option in options.iter().filter(|option| **option != "pinned") {
            if let Some(wanted) = option.strip_prefix("on:") {
                label = Some(wanted.to_owned());
                continue;
            }
            match option.split_once('=').unwrap_or((option, "1")) {
                ("v", number) => version = number.parse().expect("a version"),
                ("memory", amount) => memory = bytes(amount),
                ("route", route) => routes.push(route_of(route)),
                (field, value) if field.contains('.') => {
                    let (component, field) = field.split_once('.').expect("it has a dot");
                    self.cluster.rules.entry(component.to_owned()).or_default().insert(field.to_owned(), rule_of(field, value));
                }
                (component, count) => counts.push((component, count.parse().expect("a count"))),
            }
        }
        let component = |(name, replicas): (&str, u32)| TestComponent {
            name: name.to_owned(),
            replicas,
            memory,
            routes: routes.clone(),
            label: label.clone(),
            rebalance: !options.contains(&"pinned"),
        };
        let components: Vec<TestComponent> = counts.into_iter().map(component).collect();
        write_outcome(self.cluster.deploy(&app.parse().expect("an app"), version, &components), out);
    }

    fn set_availability(&mut self, verb: &str, name: &str, out: &mut String) {
        let node = self.node(name);
        let availability = match verb {
            "cordon" => Availability::Cordoned,
            "drain" => Availability::Drained,
            _ => Availability::Active,
        };
        for nodes in [&mut self.cluster.observed.drained, &mut self.cluster.observed.leaving] {
            if availability == Availability::Drained {
                nodes.insert(node)
            } else {
                nodes.remove(&node)
            };
        }
        if let Err(refused) = self.cluster.request(Change::SetAvailability(SetAvailability { node, availability })) {
            write_outcome(Err(refused), out);
        }
    }

    fn report(&mut self, phase: &str, instance: &str, rest: &[&str]) {
        let instance: InstanceId = instance.parse().expect("an instance");
        let revision: Option<RevisionNumber> =
            rest.first().filter(|word| word.starts_with('r')).map(|word| word.parse().expect("a revision"));
        let rest = &rest[usize::from(revision.is_some())..];
        for placement in self.cluster.find(&instance, revision) {
            match phase {
                "ready" if placement.should_run() => self.cluster.report(&placement, PlacementPhase::Ready),
                "unready" if placement.should_run() => self.cluster.report(&placement, PlacementPhase::Preparing),
                "compiled" if placement.should_run() && placement.grant.is_none() => {
                    self.cluster.report(&placement, PlacementPhase::AwaitingGrant)
                }
                "stopped" if !placement.should_run() => self.cluster.report(&placement, PlacementPhase::Stopped),
                "fail" if placement.should_run() => {
                    let (code, message) = rest.split_first().expect("a code and a message");
                    self.cluster.report(&placement, PlacementPhase::Failed { code: (*code).to_owned(), message: message.join(" ") });
                }
                _ => {}
            }
        }
    }

    fn apply_plan(&mut self, plan: Plan, out: &mut String) {
        if plan.is_empty() {
            out.push_str("nothing to do\n");
            return;
        }
        plan.steps.iter().for_each(|step| writeln!(out, "{}", self.cluster.describe_step(step)).expect("writing to a string"));
        let stale = self.cluster.apply_plan(plan);
        if stale > 0 {
            writeln!(out, "stale: {stale}").expect("writing to a string");
        }
    }

    fn run_until_converged(&mut self, out: &mut String) {
        for _ in 0..50 {
            self.cluster.run_workers(|_| false);
            let plan = self.plan();
            if plan.is_empty() {
                return;
            }
            self.apply_plan(plan, out);
        }
        panic!("not converged after 50 plans:\n{out}");
    }

    fn show(&self, out: &mut String) {
        for app in self.cluster.state.apps() {
            let serving = app.serving.map_or_else(|| "nothing".to_owned(), |number| number.to_string());
            let rollout = match &app.rollout {
                _ if app.is_deleting => "deleted".to_owned(),
                Rollout::Progressing => "progressing".to_owned(),
                Rollout::Done => "done".to_owned(),
                Rollout::Failed { code, message } => format!("failed: {code} {message}"),
            };
            writeln!(out, "{} wants {}, serves {serving}, {rollout}", app.id, app.wanted).expect("writing to a string");
            for placement in self.cluster.state.placements_of(&app.id) {
                let phase = match self.cluster.observed.phase(placement) {
                    PlacementPhase::Failed { code, .. } => format!("failed {code}"),
                    phase => format!("{phase:?}").to_lowercase(),
                };
                let node = self.cluster.node_name(placement.node);
                let stopping = if placement.should_run() { "" } else { "stopping, " };
                writeln!(out, "  {} {} on {node}: {stopping}{phase}", placement.instance, placement.revision).expect("writing to a string");
            }
            for (instance, reason) in scheduler::pending_reasons(&self.cluster.state, &self.cluster.observed, &app.id) {
                writeln!(out, "  {instance} {reason}").expect("writing to a string");
            }
        }
    }

    fn node(&self, name: &str) -> model::id::NodeId {
        self.cluster.state.node_named(name).expect("a node with this name").id
    }
}

fn write_outcome(applied: Result<Applied, Refused>, out: &mut String) {
    let text = match applied {
        Ok(Applied::Deployed { revision, outcome, .. }) => format!("{revision} {}", format!("{outcome:?}").to_lowercase()),
        Ok(Applied::Undone { revision, restored, .. }) => format!("{revision} repeats {restored}"),
        Ok(Applied::Steered { revision, changed, .. }) => format!("{revision} {}", if changed { "steered" } else { "unchanged" }),
        Ok(Applied::NodeRemoved { node, placements }) => format!("{node} is removed, with {placements} placements"),
        Ok(Applied::Deleted { gone, .. }) => (if gone { "gone" } else { "going" }).to_owned(),
        Ok(other) => format!("{other:?}"),
        Err(refused) => {
            let problem = refused.problem();
            format!("{}: {}\n  help: {}", problem.code, problem.message, problem.help)
        }
    };
    writeln!(out, "{text}").expect("writing to a string");
}

fn rule_of(field: &str, value: &str) -> serde_json::Value {
    let items = value.split(',').filter(|item| !item.is_empty());
    let toleration = |item: &str| serde_json::json!({"key": item.split('=').next(), "value": item.split('=').nth(1)});
    match field {
        "cpu" | "priority" => value.parse::<u32>().expect("a number").into(),
        "tolerations" => items.map(toleration).collect(),
        _ => items.collect(),
    }
}

fn scale_of(text: &str) -> (Name, ScaleV1) {
    let (name, scale) = text.split_once('=').expect("COMPONENT=SCALE");
    let count = |text: &str| text.parse().expect("a count");
    let scale = match scale.split_once("..") {
        Some((min, max)) => ScaleV1::Auto { min: count(min), max: count(max), slots: 70, down_millis: 60_000, idle_millis: 60_000 },
        None if scale == "every-node" => ScaleV1::PerNode,
        None => ScaleV1::Fixed { instances: count(scale) },
    };
    (name.parse().expect("a name"), scale)
}

fn bytes(text: &str) -> u64 {
    let (number, unit) = text.split_at(text.find(|sign: char| !sign.is_ascii_digit()).unwrap_or(text.len()));
    let unit = match unit {
        "MiB" => 1 << 20,
        "GiB" => 1 << 30,
        other => panic!("no such unit: {other}"),
    };
    number.parse::<u64>().expect("a number") * unit
}

fn route_of(text: &str) -> RouteKeyV1 {
    let (host, path) = text.split_at(text.find('/').expect("a path"));
    RouteKeyV1 { host: host.to_owned(), path: path.to_owned(), exact: false, methods: vec![], headers: vec![] }
}
