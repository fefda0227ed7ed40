//! The demo for a person: the URL of the page, commands to try, and drones whose number comes in waves.

use std::{
    sync::mpsc,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use harness::{
    cluster::Cluster,
    signals::{Waiter, Wake},
};

use crate::fleet::{Fleet, Options};

/// How many drones fly.
pub struct FleetSize {
    calm: usize,
    rush: usize,
    /// Above this lag the drones report less often, so that the map stays current on a slow machine.
    lag_max: u64,
}

/// For the build of the tests.
pub const SMALL_FLEET: FleetSize = FleetSize { calm: 40, rush: 100, lag_max: 50 };
pub const FULL_FLEET: FleetSize = FleetSize { calm: 120, rush: 400, lag_max: 300 };

/// Reports a second of each drone.
const CALM_RATE: f64 = 1.0;
const RUSH_RATE_MAX: f64 = 5.0;

/// The seconds of each minute that are rush hour.
const RUSH_SECONDS: std::ops::Range<u64> = 15..30;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Flies until Ctrl-C, then prints the ledger. The user may kill nodes; the exit of the last one is an error.
/// `broken_release` has the arguments of `shoal` that release a broken `api`.
pub fn run(cluster: &mut Cluster, options: Options, size: FleetSize, broken_release: &[&str]) -> Result<()> {
    let help = help(cluster, &size, &broken_release.join(" "))?;
    // After the last child process and before the first thread: both inherit the blocked signals.
    let signals = Waiter::block();
    let (interrupt, interrupted) = mpsc::channel();
    std::thread::spawn(move || {
        while signals.wait() != Wake::Stop {}
        interrupt.send(())
    });
    let mut fleet = Fleet::launch(Options { drones: size.rush, rate: CALM_RATE, ..options })?;
    fleet.set_load(size.calm, CALM_RATE);
    println!("{help}");
    let start = Instant::now();
    let mut rush_rate = CALM_RATE;
    while fleet.is_flying() && interrupted.recv_timeout(POLL_INTERVAL).is_err() {
        if RUSH_SECONDS.contains(&(start.elapsed().as_secs() % 60)) {
            rush_rate = (rush_rate * if fleet.view().lag < size.lag_max { 1.05 } else { 0.8 }).clamp(CALM_RATE / 2.0, RUSH_RATE_MAX);
            fleet.set_load(size.rush, rush_rate);
        } else {
            rush_rate = CALM_RATE;
            fleet.set_load(size.calm, CALM_RATE);
        }
        remove_ended_nodes(cluster)?;
    }
    if cluster.nodes.len() < 2 {
        println!("\none of three servers is no quorum, so the ledger cannot be checked");
        return Ok(());
    }
    fleet.ensure_flying()?;
    println!("\nthe drones land");
    fleet.land()
}

/// The commands kill by process id, so that other processes of this machine are safe. The URL is of a node that they leave alone.
fn help(cluster: &Cluster, size: &FleetSize, broken_release: &str) -> Result<String> {
    let shoal = cluster.nodes[0].shoal.display();
    let nodes: String = cluster
        .nodes
        .iter()
        .map(|node| format!("\n{}   API {}   gateway {}   log {}", node.name, node.api, node.http, node.process.log_path().display()))
        .collect();
    let (leader, other) = cluster.leader()?;
    Ok(format!(
        "{nodes}\n\nTry, in another terminal:\n  export SHOAL_SERVER={api}\n  {shoal} get instances -w\n  {shoal} why drones/processor\n  \
         {shoal} queue ls\n  {shoal} store ls fleet/positions\n  \
         {shoal} scale drones/processor=0    the dots stop and the lag grows; with =3 they catch up\n\n\
         Then break it: the dots go on, and lost reports stay 0.\n  \
         {shoal} {broken_release}\n  {indent:<32} an api that fails every report: it is rolled back\n  \
         kill -9 {control:<24} the control plane of {leader}, which leads: another one takes over, and it comes back\n  \
         kill -9 {whole:<24} all of {leader}, like a power loss: its instances move to the other nodes\n\n\
         {calm} drones fly, and {rush} in the rush hour of every minute. Ctrl-C checks that no report was lost and stops everything.\n\n  \
         http://drones.localhost:{port}/\n",
        port = other.http.rsplit(':').next().unwrap_or_default().trim_end_matches('/'),
        indent = "",
        api = other.api,
        control = leader.control_plane()?,
        whole = leader.processes()?.map(|id| id.to_string()).join(" "),
        leader = leader.name,
        calm = size.calm,
        rush = size.rush,
    ))
}

fn remove_ended_nodes(cluster: &mut Cluster) -> Result<()> {
    cluster.nodes.retain_mut(|node| {
        let status = node.process.exit_status();
        status.inspect(|status| println!("{} ended with {status}; the others go on", node.name)).is_none()
    });
    ensure!(!cluster.nodes.is_empty(), "every node has ended");
    Ok(())
}
