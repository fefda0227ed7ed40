//! Measures the round trip to each other region, and notices when no node there answers. The gateway then sends requests to the
//! nearest region, and none where they could only time out. Needs no control plane.

use std::{collections::BTreeMap, time::Duration};

use api::pace::Pace;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use http::Request;
use model::{id::NodeId, placement::RegionName};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout_at},
};
use tokio_util::task::AbortOnDropHandle;
use transport::{Channel, empty_body};

use crate::{
    limits::{HOP_CONNECT_MAX, PROBE_EVERY_HEARTBEATS, PROBE_STEP, PROBE_STEPS_MAX, REGION_PROBE_STEPS, REGION_PROBES_AT_ONCE},
    mesh::client::MeshClient,
};

/// The workers of each other region, in the order in which they are tried.
pub type FarRegions = BTreeMap<String, Vec<NodeId>>;

#[derive(Clone)]
pub struct RegionProber {
    pub client: MeshClient,
    pub gateway: gateway::Handle,
    pub pace: watch::Receiver<Pace>,
    pub regions: watch::Receiver<FarRegions>,
}

/// A node that has answered.
struct Reached {
    node: NodeId,
    channel: Channel,
    /// None on a new connection, whose handshake takes several.
    round_trip: Option<Duration>,
}

impl RegionProber {
    /// Runs until the worker ends.
    pub async fn run(mut self) {
        let mut probes = BTreeMap::new();
        self.regions.mark_changed();
        while self.regions.changed().await.is_ok() {
            let names: Vec<String> = self.regions.borrow_and_update().keys().cloned().collect();
            probes.retain(|name, _| names.contains(name));
            for name in names {
                probes.entry(name.clone()).or_insert_with(|| AbortOnDropHandle::new(tokio::spawn(self.clone().follow(name))));
            }
        }
    }

    async fn follow(self, region: String) {
        let (mut last, mut distance) = (None, Duration::MAX);
        loop {
            let reached = self.reach(&region, last.take()).await;
            // Queues only add to a round trip, so a longer one counts slowly.
            distance = reached.round_trip.map_or(distance, |time| time.min(distance.saturating_add(distance / 8)));
            self.gateway.set_round_trip(&region, Some(distance));
            let pause = self.pace.borrow().heartbeat_every() * PROBE_EVERY_HEARTBEATS;
            sleep(if reached.round_trip.is_some() { pause } else { PROBE_STEP }).await;
            last = Some(reached);
        }
    }

    /// Asks the node that answered `last`, and more and more others while none answers.
    async fn reach(&self, region: &str, last: Option<Reached>) -> Reached {
        let nodes = || self.regions.borrow().get(region).cloned().unwrap_or_default();
        let mut asked = FuturesUnordered::new();
        asked.extend(last.filter(|last| nodes().contains(&last.node)).map(|last| ask(last.node, last.channel, true)));
        // Counted in steps, so that a stall of this process is not held against the region.
        let (mut steps, mut turn) = (0_u32, 0_usize);
        loop {
            if steps % REGION_PROBE_STEPS == 0 && (steps > 0 || asked.is_empty()) {
                let nodes = nodes();
                let next = nodes.iter().cycle().skip(turn % nodes.len().max(1)).take(nodes.len().min(REGION_PROBES_AT_ONCE));
                asked.extend(next.filter_map(|node| Some(ask(*node, self.client.separate_channel(*node)?, false))));
                turn += REGION_PROBES_AT_ONCE;
            }
            let step_ends = Instant::now() + PROBE_STEP;
            while let Ok(Some(answer)) = timeout_at(step_ends, asked.next()).await {
                let Some(reached) = answer else { continue };
                if steps >= PROBE_STEPS_MAX {
                    tracing::info!(region = %RegionName(region), "a region is reachable again");
                }
                return reached;
            }
            tokio::time::sleep_until(step_ends).await;
            steps = steps.saturating_add(1);
            if steps == PROBE_STEPS_MAX {
                tracing::warn!(region = %RegionName(region), "no node of a region answers; no requests are sent there");
                self.gateway.set_round_trip(region, None);
            }
        }
    }
}

/// Any response will do: every node refuses this request without looking for an instance.
async fn ask(node: NodeId, channel: Channel, is_connected: bool) -> Option<Reached> {
    let sent = Instant::now();
    channel.request(Request::new(empty_body()), 2 * HOP_CONNECT_MAX).await.ok()?;
    Some(Reached { node, channel, round_trip: is_connected.then(|| sent.elapsed()) })
}
