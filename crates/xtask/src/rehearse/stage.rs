//! What every scene has: the machines, the operator's laptop, the traffic, and ways to record what it finds. Owns the checks after each scene; must
//! never know a scene.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::{
    balancer::{Balancer, Service},
    ledger::{self, Books, Finding, Findings},
    machine::Machine,
    network::{LAPTOP_ADDRESS, LINK_MBIT, Network},
    options::Options,
    regions::Regions,
    request::Request,
    shell::Shell,
    traffic::Traffic,
    verdict::Observations,
    wait::{self, PATIENCE},
    why,
};
use crate::{pebble, process};

const SERVERS: [(&str, &str); 3] = [("a", "10.0.0.1"), ("b", "10.0.0.2"), ("c", "10.0.0.3")];
const SPARE: (&str, &str) = ("spare", "10.0.0.4");

/// The shop's component on the laptop, where the manifest of the sample expects it.
pub const COMPONENT: &str = "./target/languages/shop.wasm";

/// The component of sample-apps/chat on the laptop.
pub const CHAT_COMPONENT: &str = "./chat.wasm";

/// The sample `task` on the laptop.
pub const TASK_COMPONENT: &str = "./task.wasm";

/// The sample `files` on the laptop.
pub const FILES_COMPONENT: &str = "./files.wasm";

pub struct Programs {
    /// What is installed at the start: the previous release if the week has an upgrade.
    pub first: PathBuf,
    pub current: PathBuf,
}

pub struct Stage {
    pub options: Options,
    pub programs: Programs,
    /// No scene that can be repeated stops the first.
    pub servers: Vec<Machine>,
    /// An empty machine on the same network. It is empty again after each scene.
    pub spare: Machine,
    /// Empty machines far from each other, if a scene needs them.
    pub regions: Option<Regions>,
    /// Logged in with the role deployer.
    pub laptop: Shell,
    pub traffic: Arc<Traffic>,
    is_shop_open: bool,
    serial: AtomicU64,
    /// The findings of earlier scenes.
    reported: Findings,
}

impl Stage {
    pub fn new(network: &Network, directory: &Path, programs: Programs, options: Options) -> Result<Self> {
        let servers = SERVERS.into_iter().map(|server| Machine::new(network, server, directory, &programs.first));
        let servers = servers.collect::<Result<Vec<_>>>()?;
        let spare = Machine::new(network, SPARE, directory, &programs.current)?;
        let laptop = Shell { program: programs.first.clone(), directory: directory.join("laptop"), namespace: None };
        let traffic = Traffic::new(Balancer::new(servers.iter().map(Machine::gateway).collect()), options.apps);
        Ok(Self {
            options,
            programs,
            servers,
            spare,
            regions: None,
            laptop,
            traffic,
            is_shop_open: false,
            serial: AtomicU64::new(1),
            reported: Findings::new(),
        })
    }

    /// Puts the sample into `shop/` on the laptop.
    pub fn copy_shop(&self, sample: &Path, component: &Path) -> Result<()> {
        self.laptop.write(COMPONENT, fs::read(component)?)?;
        process::run(Command::new("cp").arg("--recursive").arg(sample).arg(self.laptop.directory.join("shop")))?;
        self.laptop.write("shop/app.yaml", without_builds(&sample.join("app.yaml"))?)
    }

    /// Makes the servers trust a Pebble that a scene starts on the laptop. Call it before they start.
    pub fn trust_pebble(&mut self) -> Result<()> {
        let file = pebble::prepare(&self.laptop.directory, LAPTOP_ADDRESS)?;
        self.servers.iter_mut().for_each(|server| server.authorities = Some(file.clone()));
        Ok(())
    }

    /// Starts the traffic, which lasts until the end of the week.
    pub fn open_shop(&mut self) {
        self.traffic.start(self.options.size(4, 1), Shell { program: self.programs.current.clone(), ..self.laptop.clone() });
        self.is_shop_open = true;
    }

    /// Ends the traffic permanently, and waits until requests have finished or timed out. Event streams stay open.
    pub fn close_shop(&mut self) {
        self.traffic.stop();
        self.is_shop_open = false;
        std::thread::sleep(super::request::TIMEOUT);
    }

    /// Fails the scene with `fault` unless `holds`; the scene goes on.
    pub fn check(&self, holds: bool, fault: impl Into<String>) {
        self.traffic.seen().faults.extend((!holds).then(|| fault.into()));
    }

    pub fn note(&self, note: impl Into<String>) {
        self.traffic.seen().notes.push(note.into());
    }

    /// Fails the scene if `why` sees nothing wrong with `request` while `fails` keeps failing.
    pub fn check_why(&self, request: &Request, fails: impl FnMut() -> bool) {
        let verdict = why::misleading_verdict(&self.laptop, request, fails);
        self.traffic.seen().misleading_why.extend(verdict);
    }

    /// Fails unless every gateway answers `request` rightly at once, except that of a machine which a scene has taken out.
    pub fn ask_all_gateways(&self, request: &Request) -> Result<()> {
        self.at_every_gateway(|server| ask(server, request))
    }

    /// Fails if `check` does, for a machine that is meant to serve.
    pub fn at_every_gateway(&self, check: impl Fn(&Machine) -> Result<()>) -> Result<()> {
        let serves = |server: &Machine| self.traffic.balancer.serves(&server.gateway());
        let check = |server| check(server).or_else(|error| if serves(server) { Err(error) } else { Ok(()) });
        self.servers.iter().filter(|server| serves(server)).try_for_each(check)
    }

    /// `stem` with a number that no scene has had, so that a repeated scene changes something.
    pub fn unique(&self, stem: &str) -> String {
        format!("{stem}-{}", self.serial.fetch_add(1, Relaxed))
    }

    /// Makes the server at `position` the leader of both groups.
    pub fn hand_leadership_to(&self, position: usize) -> Result<()> {
        let name = self.servers[position].name;
        wait::until(PATIENCE, || {
            if self.leader()? != position || self.storage_leader()? != position {
                self.servers[position].shell.run(&format!("member transfer {name}"))?;
            }
            ensure!(self.storage_leader()? == position, "{name} does not lead the Stores");
            Ok(())
        })
    }

    /// The position of the server that leads the control plane.
    pub fn leader(&self) -> Result<usize> {
        self.position(&self.laptop.json("member list")?["leader"])
    }

    /// The position of the server that leads the Stores and Queues.
    pub fn storage_leader(&self) -> Result<usize> {
        self.position(&self.laptop.json("get store shop")?["status"]["storage"]["leader"])
    }

    pub fn position(&self, name: &Value) -> Result<usize> {
        self.servers.iter().position(|server| name == server.name).with_context(|| format!("{name} is no server"))
    }

    /// The number of ready instances by node, of those whose id contains `part`.
    pub fn instances(&self, part: &str) -> Result<BTreeMap<String, usize>> {
        let mut nodes = BTreeMap::new();
        for instance in self.laptop.list("get instances")? {
            if instance["phase"] == "ready" && instance["instance"].as_str().is_some_and(|id| id.contains(part)) {
                *nodes.entry(instance["node"].as_str().context("an instance has no node")?.to_owned()).or_default() += 1;
            }
        }
        Ok(nodes)
    }

    /// Waits for the checks of docs/operate/upgrading.md: any one machine may go next.
    pub fn wait_until_healthy(&self) -> Result<()> {
        wait::until(PATIENCE, || {
            let cluster = self.laptop.json("member list")?;
            let is_current = |member: &&Value| member["role"] == "voter" && member["behind"] == 0;
            let current = cluster["members"].as_array().into_iter().flatten().filter(is_current).count();
            ensure!(current == SERVERS.len() && cluster["tolerates"] == 1, "only {current} servers vote and are up to date");
            let nodes = self.laptop.list("get nodes")?;
            for server in &self.servers {
                ensure!(nodes.iter().any(|node| node["name"] == server.name && node["state"] == "ready"), "{} is not ready", server.name);
            }
            for store in self.laptop.list("get stores")?.iter().filter(|store| store["spec"]["provider"].is_null()) {
                let voters = &store["status"]["storage"]["voters"];
                ensure!(
                    self.servers.iter().all(|server| voters.as_array().is_some_and(|all| all.contains(&server.name.into()))),
                    "only {voters} hold the Stores"
                );
            }
            for app in self.laptop.list("get apps")? {
                let is_whole = |component: &Value| component["idle"] == true || component["ready"].as_u64() >= component["wanted"].as_u64();
                ensure!(
                    app["status"]["components"].as_array().is_some_and(|all| all.iter().all(is_whole)),
                    "{} lacks instances",
                    app["metadata"]["name"]
                );
            }
            Ok(())
        })
    }

    /// After each scene, also one that broke off: puts the machines back, lets the traffic run for a while, and audits the ledger.
    ///
    /// # Errors
    /// The cluster is not fit for another scene.
    pub fn settle(&mut self) -> Result<()> {
        self.spare.destroy()?;
        self.regions.iter().flat_map(|regions| &regions.machines).try_for_each(Machine::destroy)?;
        for (position, server) in self.servers.iter().enumerate() {
            server.link.set_rate(LINK_MBIT)?;
            server.start()?;
            self.traffic.balancer.set(position, Service::In);
        }
        if !self.is_shop_open {
            return Ok(());
        }
        let progress = || (self.traffic.acknowledged().len(), self.traffic.seen().events);
        let (orders, events) = progress();
        std::thread::sleep(Duration::from_secs(self.options.size(20, 2)));
        let healthy = self.wait_until_healthy();
        let alive = wait::until(PATIENCE, || {
            let now = progress();
            ensure!(now.0 > orders, "no order is accepted");
            ensure!(now.1 > events, "the feed shows no order");
            Ok(())
        });
        self.report_findings()?;
        healthy.and(alive)
    }

    /// Audits all orders, and deletes them.
    pub fn delete_orders(&mut self) -> Result<()> {
        Arc::clone(&self.traffic).forget_orders(|| {
            self.report_findings()?;
            ["orders", "shipped"].iter().try_for_each(|bucket| self.laptop.run(&format!("store rm shop/{bucket} --all --yes")).map(drop))
        })
    }

    fn report_findings(&mut self) -> Result<()> {
        let findings = self.audit()?;
        self.reported.extend(findings.iter().cloned());
        self.traffic.seen().findings.extend(findings);
        Ok(())
    }

    /// The findings that are new, over all orders of the week.
    fn audit(&self) -> Result<Findings> {
        let acknowledged = self.traffic.acknowledged();
        let mut findings = None;
        // The wait outlasts all retries of a message.
        let waited = wait::until(PATIENCE, || {
            let new = findings.insert(&ledger::audit(&acknowledged, &books(&self.laptop, "shop")?) - &self.reported);
            ensure!(new.iter().all(|(finding, _)| *finding != Finding::LostMessage), "messages are not handled");
            Ok(())
        });
        findings.map_or_else(|| waited.map(|()| Findings::new()).context("reading the ledger"), Ok)
    }

    pub fn take_observations(&self) -> Observations {
        std::mem::take(&mut self.traffic.seen())
    }
}

/// Fails unless the gateway of `machine` answers `request` rightly.
pub fn ask(machine: &Machine, request: &Request) -> Result<()> {
    request.send(&machine.gateway()).with_context(|| format!("{}{} through {}", request.host, request.path, machine.name))
}

/// The buckets `orders` and `shipped` of `store`, in the cluster that `shell` talks to.
pub fn books(shell: &Shell, store: &str) -> Result<Books> {
    let read = |bucket: &str| shell.list(&format!("store ls {store}/{bucket} --values"));
    Books::parse(&read("orders")?, &read("shipped")?)
}

/// A file of a sample, for a machine that has the components but not their sources.
pub fn without_builds(file: &Path) -> Result<String> {
    Ok(fs::read_to_string(file)?.split_inclusive('\n').filter(|line| !line.trim_start().starts_with("build: {")).collect())
}
