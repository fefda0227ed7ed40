//! The table of scenes, in the order of the week. docs/contributing/rehearsal.md says how to add one.

mod autoscale;
mod cron;
pub mod data;
mod database;
mod edge;
mod exposed;
pub mod helpdesk;
mod job;
mod load;
mod machines;
mod mixed_versions;
mod outages;
mod placement;
pub mod programs;
pub mod regions;
mod registry;
mod releases;
mod restore;
mod secret;
mod setup;
mod total_loss;
mod upgrade;
pub mod upstream;
mod volume;

use anyhow::{Result, bail};

use super::stage::Stage;
use Claim::{Gateways, Key, Machine, Shop};

pub struct Scene {
    pub name: &'static str,
    pub story: &'static str,
    pub play: Play,
}

type Script = fn(&mut Stage) -> Result<()>;

pub enum Play {
    /// Played in every rehearsal; the other scenes need it.
    Setup(Script),
    Script(Script),
    /// Leaves nothing that a repetition would meet, and can be played beside a scene that claims other things.
    Repeatable(fn(&Stage) -> Result<()>, &'static [Claim]),
}

/// What only one scene at a time can have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Claim {
    /// It changes the revision or the number of instances of the shop, or counts them.
    Shop,
    /// It changes the API key, or hands it to clients of its own.
    Key,
    /// It empties, stops or starts a machine. The cluster promises to survive the loss of one.
    Machine,
    /// It stops a gateway, or has clients of its own at every one.
    Gateways,
}

/// With this scene the week starts on the previous release. It comes early, so that the others test the current one.
pub const UPGRADE: &str = "upgrade";

/// It begins and ends on the previous release, so [`UPGRADE`] always follows.
const MIXED_VERSIONS: &str = "mixed-versions";

/// These need preparation before the machines start.
pub const CERTIFICATES: &str = "certificates";
pub const DEPENDENCY: &str = "dependency";
pub const HELPDESK: &str = "helpdesk";
pub const JOB: &str = "job";
pub const LISTENING: &str = "listening";
pub const OUTAGES: &str = "outages";
pub const POSTGRESQL: &str = "postgresql";
pub const REGIONS: &str = "regions";
pub const REGISTRY: &str = "registry";
pub const TOTAL_LOSS: &str = "total-loss";
pub const UPSTREAM: &str = "upstream";
pub const VOLUME: &str = "volume";
pub const VOLUME_REWRITES: &str = "volume-rewrites";
pub const WEBSOCKETS: &str = "websockets";

const SCENES: &[Scene] = &[
    Scene { name: "install", story: "three machines form a cluster, and a laptop logs in", play: Play::Setup(setup::install) },
    Scene { name: "deploy", story: "the shop and the small apps go live", play: Play::Setup(setup::deploy) },
    script(MIXED_VERSIONS, "old and new servers send each other snapshots, and elect each other", mixed_versions::play),
    script(UPGRADE, "one machine after the other gets the new program", upgrade::play),
    repeatable("release", "a new revision of the API and the site", releases::good, &[Shop]),
    repeatable("bad-release", "a revision that starts and fails every request", releases::bad, &[Shop]),
    repeatable("canary", "a revision is previewed, gets half of the traffic, and is aborted or promoted", releases::canary, &[Shop]),
    repeatable("peak", "many users search at once", load::peak, &[Shop, Gateways]),
    repeatable("many-streams", "more event streams than two instances have memory for", load::many_streams, &[]),
    script("release-at-peak", "a new revision while the load has taken all memory", load::release_at_peak),
    repeatable("secret", "the API key is rotated", secret::rotate, &[Shop, Key]),
    script(CERTIFICATES, "one host gets a certificate by ACME, and the name of another leads nowhere", edge::certificates),
    repeatable("open-tabs", "a site is deployed while a tab loads a chunk of the old one", edge::open_tabs, &[Gateways]),
    repeatable(
        "route-policies",
        "a stranger and a greedy partner call a route with API keys and a rate limit",
        edge::route_policies,
        &[Gateways],
    ),
    repeatable(WEBSOCKETS, "users chat through a release and its undoing", edge::websockets, &[Gateways]),
    repeatable(LISTENING, "a server with WebSockets is released twice", programs::listening, &[Gateways]),
    repeatable(
        DEPENDENCY,
        "a component behind a middleware gets a new dependency, and the old one again",
        programs::dependency,
        &[Gateways],
    ),
    script(UPSTREAM, "gunicorn goes behind the cluster, /api moves to Wasm by a canary and back, and a target stops", upstream::play),
    repeatable("cron", "an idle component in JavaScript is called on the minute, and by hand", cron::play, &[]),
    repeatable(JOB, "a migration fails and is fixed, and 600 tasks run through a drain", job::play, &[Machine]),
    script(REGISTRY, "a Spin app is deployed from a registry, then undone and scaled without it", registry::play),
    script("fair-shares", "components keep apart, and a higher priority gets room on full machines", placement::play),
    repeatable("bad-message", "a message that crashes its handler, among good ones", data::bad_message, &[]),
    repeatable("slow-link", "a 1 MiB value and a follower that catches up, at 20 Mbit/s", data::slow_link, &[Machine, Gateways]),
    repeatable(VOLUME_REWRITES, "users replace files in a Volume through three releases", volume::rewrite, &[Gateways]),
    repeatable("drain", "the busiest machine is emptied for maintenance", machines::drain, &[Machine]),
    repeatable("join", "a fourth machine joins as a worker, and is removed again", machines::join, &[Machine]),
    script("node-autoscaling", "a sale needs two more machines, the first order fails, and both go when it is over", autoscale::play),
    script("stalled-disk", "an API key is revoked while the disk of a server hangs", edge::stalled_disk),
    repeatable("power-cut", "the leader loses its power, and returns", machines::cut_power, &[Machine, Gateways]),
    repeatable("lost-machine", "the leader of the Stores is lost with its disk, and replaced", machines::lose, &[Machine, Gateways]),
    // Before the scenes that restore a backup, which also look for its files.
    script(VOLUME, "users upload files through a release, a drain and the loss of the machine that holds their Volume", volume::play),
    repeatable("restore", "a backup is restored beside the live cluster", restore::drill, &[Machine, Key]),
    repeatable(POSTGRESQL, "a second shop moves its orders into PostgreSQL, which then crashes", database::play, &[Key, Gateways]),
    script(
        HELPDESK,
        "a TypeScript service on PostgreSQL is migrated and deployed, and outlives a drain and a crash of its database",
        helpdesk::play,
    ),
    script(REGIONS, "the drone tracker gets two more regions; one is cut off and returns, and the first is lost", regions::play),
    script(OUTAGES, "Prometheus watches a deploy, a drain, failing apps and a machine with one fault after the other", outages::play),
    // Last, because it ends the traffic.
    script(TOTAL_LOSS, "every machine is lost, and the cluster is restored from a bucket and the exported key", total_loss::play),
];

const fn script(name: &'static str, story: &'static str, script: Script) -> Scene {
    Scene { name, story, play: Play::Script(script) }
}

const fn repeatable(name: &'static str, story: &'static str, script: fn(&Stage) -> Result<()>, claims: &'static [Claim]) -> Scene {
    Scene { name, story, play: Play::Repeatable(script, claims) }
}

/// The setup and the scenes of `only`, or all.
pub fn select(only: &[String]) -> Result<Vec<&'static Scene>> {
    if let Some(unknown) = only.iter().find(|name| SCENES.iter().all(|scene| scene.name != *name)) {
        bail!("there is no scene `{unknown}`; there are {}", SCENES.iter().map(|scene| scene.name).collect::<Vec<_>>().join(", "));
    }
    let is_named = |scene: &str| only.iter().any(|name| name == scene || (name == MIXED_VERSIONS && scene == UPGRADE));
    let is_selected = |scene: &&Scene| only.is_empty() || matches!(scene.play, Play::Setup(_)) || is_named(scene.name);
    Ok(SCENES.iter().filter(is_selected).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selection_keeps_the_setup_and_the_order_of_the_week() {
        let selected = select(&["restore".to_owned(), "peak".to_owned()]).unwrap();
        assert_eq!(selected.iter().map(|scene| scene.name).collect::<Vec<_>>(), ["install", "deploy", "peak", "restore"]);
        assert_eq!(select(&[]).unwrap().len(), SCENES.len());
        assert_eq!(select(&[MIXED_VERSIONS.to_owned()]).unwrap().last().unwrap().name, UPGRADE);
        let error = select(&["paek".to_owned()]).err().unwrap().to_string();
        assert!(error.starts_with("there is no scene `paek`; there are install, deploy, mixed-versions"), "{error}");
    }
}
