//! Waits until a node is ready or degraded, and reports it to the caller, the service manager and the ready file.
//! `health.rs` derives the status of the node, and the supervisor starts the children.

use std::{path::Path, time::Duration};

use api::peer_credentials::ShortPath;
use hyper_util::rt::TokioIo;
use model::Code;
use tokio::{
    sync::mpsc,
    time::{Instant, MissedTickBehavior, interval, sleep, sleep_until, timeout},
};

use crate::{
    child::{ChildEvent, ChildRole},
    health::{HealthStatus, NodeHealth, StartPolicy},
    limits::{DEGRADED_CHECK_EVERY, EXTEND_EVERY, EXTENSION, READY_CHECK_EVERY, READY_WAIT_MAX},
    membership::{
        enrollment::EnrollmentOrigin,
        join_instructions::{self, OutputTarget},
    },
    node::Node,
    options::ReadyInfo,
    ready_file,
    start_error::StartError,
    systemd::notify,
};

/// The readiness of a starting node.
#[derive(Debug)]
pub struct Readiness<'a> {
    node: &'a Node,
    health: NodeHealth,
    /// A child that should serve does not.
    is_degraded: bool,
}

impl<'a> Readiness<'a> {
    pub fn new(node: &'a Node) -> Self {
        // A node without a peer port belongs to `shoal dev`, whose user sees errors at once.
        let is_watched = node.options.kind.has_control_plane() && node.options.peer.is_none();
        // An interrupted founding continues.
        let begins = node.enrollment().since != EnrollmentOrigin::Existing || node.directory.path.join("control/founding.json").exists();
        let kind = if begins || is_watched { StartPolicy::FailFast } else { StartPolicy::AllowDegraded };
        Self { node, health: NodeHealth::new(node.options.kind, kind), is_degraded: false }
    }

    /// Waits until the node is ready or degraded, and reports it.
    ///
    /// # Errors
    /// The start has failed.
    pub async fn wait_until_ready(&mut self, events: &mut mpsc::Receiver<ChildEvent>) -> Result<ReadyInfo, StartError> {
        let mut extend = interval(EXTEND_EVERY);
        extend.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let deadline = Instant::now() + READY_WAIT_MAX;
        let mut is_late = false;
        loop {
            match self.health.status(READY_WAIT_MAX.as_secs()) {
                HealthStatus::Starting => {}
                HealthStatus::Ready => return self.announce(None).await,
                HealthStatus::Degraded(why) => return self.announce(Some(why)).await,
                HealthStatus::Failed(error) => return Err(error),
            }
            tokio::select! {
                event = events.recv() => match event {
                    Some(event) => self.apply(event),
                    None => return Err(StartError::NotReady { what: "every child", waited_seconds: READY_WAIT_MAX.as_secs() }),
                },
                () = wait_for_api(self.node, READY_CHECK_EVERY), if self.health.is_missing(ChildRole::ControlPlane) => self.health.set_serving(ChildRole::ControlPlane),
                () = sleep_until(deadline), if !is_late => {
                    is_late = true;
                    self.health.set_late();
                }
                // The service manager ends only starts that make no progress.
                _ = extend.tick() => notify(&format!("EXTEND_TIMEOUT_USEC={}", EXTENSION.as_micros())),
            }
        }
    }

    /// Reports when a degraded node is ready; returns when the children are no longer kept running.
    pub async fn watch_recovery(&mut self, events: &mut mpsc::Receiver<ChildEvent>) {
        loop {
            let asks = self.is_degraded && self.health.is_missing(ChildRole::ControlPlane);
            tokio::select! {
                event = events.recv() => match event {
                    // Restarts are already logged; only missing children matter.
                    Some(event) => if self.is_degraded { self.apply(event) },
                    None => return,
                },
                () = wait_for_api(self.node, DEGRADED_CHECK_EVERY), if asks => self.health.set_serving(ChildRole::ControlPlane),
            }
            if self.is_degraded
                && matches!(self.health.status(0), HealthStatus::Ready)
                && let Err(error) = self.announce(None).await
            {
                tracing::warn!(error = %error, "cannot update the ready file");
            }
        }
    }

    fn apply(&mut self, event: ChildEvent) {
        match event {
            ChildEvent::Listening => self.health.set_serving(ChildRole::Worker),
            ChildEvent::MayStop => {}
            ChildEvent::Ended(role, status) => self.health.set_ended(role, status),
        }
    }

    /// Publishes the addresses of the node and the missing children.
    async fn announce(&mut self, missing: Option<String>) -> Result<ReadyInfo, StartError> {
        let node = self.node;
        self.is_degraded = missing.is_some();
        let unwritten = |source| StartError::File { attempt: "write", path: node.options.ready_file.clone().unwrap_or_default(), source };
        let mut ready = self.health.serving_addresses(node.ready().map_err(unwritten)?);
        let begins_for_others = node.enrollment().since == EnrollmentOrigin::Founded && ready.peer.is_some();
        let reader = OutputTarget::of(node);
        // A token that is shown to no user would only be a risk.
        if begins_for_others && (node.options.ready_file.is_some() || reader == OutputTarget::Terminal) {
            join_instructions::create_join_tokens(node, &mut ready).await;
        }
        let status = match missing {
            None => {
                let ReadyInfo { api, http, https, peer, node, .. } = &ready;
                let dashboard = api.as_ref().map(|api| format!("{api}/"));
                tracing::info!(api, dashboard, http, https, peer, node.name = node, "the node is ready");
                if begins_for_others {
                    join_instructions::print_instructions(reader, &ready, self.node);
                }
                "ready".to_owned()
            }
            Some(why) => {
                tracing::error!(
                    error.code = Code::E0617.as_str(),
                    node.name = ready.node,
                    missing = why,
                    "the node is partially available; the failed parts are being retried"
                );
                format!("partially available: {why}")
            }
        };
        // Last, so that whoever waits for the file finds in the log what it means.
        if let Some(path) = &node.options.ready_file {
            ready_file::write(path, &ready).map_err(unwritten)?;
        }
        notify(&format!("READY=1\nSTATUS={status}"));
        Ok(ready)
    }
}

/// Returns once the API reports on its socket that it is ready.
async fn wait_for_api(node: &Node, look_every: Duration) {
    let path = node.directory.path.join("api.sock");
    while !is_ready(&path).await.unwrap_or(false) {
        sleep(look_every).await;
    }
}

async fn is_ready(socket: &Path) -> anyhow::Result<bool> {
    let ask = async {
        let reachable = ShortPath::of(socket)?;
        let stream = tokio::net::UnixStream::connect(reachable.path()).await?;
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        let request = http::Request::get("/readyz").header("host", "localhost").body(http_body_util::Empty::<bytes::Bytes>::new())?;
        tokio::select! {
            response = sender.send_request(request) => Ok(response?.status().is_success()),
            _ = connection => Ok(false),
        }
    };
    timeout(Duration::from_secs(5), ask).await?
}
