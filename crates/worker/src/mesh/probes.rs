//! Tries the mesh ports of a few other nodes, also while no request goes there. The servers judge what all workers have found.

use std::{collections::BTreeMap, pin::pin};

use api::{load::NodeHealth, pace::Pace};
use http::Request;
use model::id::NodeId;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;
use transport::{Channel, empty_body};

use crate::{
    assignment::endpoints::Endpoints,
    limits::{HOP_CONNECT_MAX, PROBE_EVERY_HEARTBEATS, PROBE_STEP, PROBE_STEPS_MAX, PROBES_PER_CONNECTION},
    mesh::client::MeshClient,
};

#[derive(Clone)]
pub struct Prober {
    pub client: MeshClient,
    pub gateway: gateway::Handle,
    pub pace: watch::Receiver<Pace>,
    pub health: watch::Sender<NodeHealth>,
}

/// The result for one node, which is withdrawn when this is dropped.
struct Finding {
    node: NodeId,
    gateway: gateway::Handle,
    health: watch::Sender<NodeHealth>,
}

impl Prober {
    /// Runs until the worker ends.
    pub async fn run(self, own: NodeId, mut endpoints: watch::Receiver<Endpoints>) {
        let mut probes = BTreeMap::new();
        endpoints.mark_changed();
        while endpoints.changed().await.is_ok() {
            let nodes = if let Endpoints::Known(table) = &*endpoints.borrow_and_update() {
                table.probed_by(own).into_iter().map(|node| (node, table.address(node).map(str::to_owned))).collect()
            } else {
                Vec::new()
            };
            // What was found at another address says nothing.
            probes.retain(|target, _| nodes.contains(target));
            for (node, address) in nodes {
                probes.entry((node, address)).or_insert_with(|| AbortOnDropHandle::new(tokio::spawn(self.clone().follow(node))));
            }
        }
    }

    async fn follow(self, node: NodeId) {
        let finding = Finding { node, gateway: self.gateway.clone(), health: self.health.clone() };
        loop {
            let mut channel = None;
            for _ in 0..PROBES_PER_CONNECTION {
                let error = watch::Sender::new("no answer".to_owned());
                let (mut answer, mut steps) = (pin!(self.until_answered(node, &mut channel, &error)), 0_u32);
                while timeout(PROBE_STEP, &mut answer).await.is_err() {
                    steps = steps.saturating_add(1);
                    if steps >= PROBE_STEPS_MAX {
                        finding.set(Some(Err(error.borrow().clone())));
                    }
                }
                finding.set(Some(Ok(())));
                sleep(self.interval()).await;
            }
        }
    }

    /// Any response will do. Nodes of all releases refuse this request without looking for an instance.
    async fn until_answered(&self, node: NodeId, channel: &mut Option<Channel>, last_error: &watch::Sender<String>) {
        loop {
            if let Some(tried) = channel.take().or_else(|| self.client.separate_channel(node)) {
                match tried.request(Request::new(empty_body()), 2 * HOP_CONNECT_MAX).await {
                    Ok(_) => return *channel = Some(tried),
                    Err(error) => drop(last_error.send_replace(root_cause(&error))),
                }
            }
            sleep(2 * PROBE_STEP).await;
        }
    }

    fn interval(&self) -> std::time::Duration {
        self.pace.borrow().heartbeat_every() * PROBE_EVERY_HEARTBEATS
    }
}

fn root_cause(error: &dyn std::error::Error) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}

impl Finding {
    fn set(&self, result: Option<Result<(), String>>) {
        self.gateway.set_unreached(self.node, matches!(result, Some(Err(_))));
        self.health.send_modify(|health| {
            health.reached.retain(|node| *node != self.node);
            health.unreached.retain(|(node, _)| *node != self.node);
            match result {
                Some(Ok(())) => health.reached.push(self.node),
                Some(Err(error)) => health.unreached.push((self.node, error)),
                None => {}
            }
        });
    }
}

impl Drop for Finding {
    fn drop(&mut self) {
        self.set(None);
    }
}
