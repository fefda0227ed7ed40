//! The parent of a node's processes: starts, restarts and stops them in order.

use std::{
    convert::Infallible,
    sync::Arc,
    time::{Duration, Instant},
};

use tokio::{
    io::AsyncWriteExt,
    net::UnixStream,
    sync::{mpsc, oneshot},
    task::JoinSet,
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};
use worker::listener_gate;

use crate::{
    child::{self, ChildEvent, ChildExit, ChildRole, RestartBackoff},
    compile_pool, exit_watch,
    limits::{ACCEPT_CHECK_EVERY, ACCEPT_WAIT_MAX, LEAVE_WAIT_MAX},
    membership::{discovery, enroll, removal_watch},
    node::Node,
    options::ReadyInfo,
    readiness::Readiness,
    resolver_files::{ReplacementBackoff, ResolverFiles},
    start_error::StartError,
    systemd::notify,
};

/// Runs the node until `stop`. Sends on `ready` that it is ready, or why it is not.
///
/// # Errors
/// The node was ready, and was removed from the cluster.
pub async fn supervise(
    mut node: Node,
    ready: oneshot::Sender<Result<ReadyInfo, StartError>>,
    stop: CancellationToken,
) -> Result<(), StartError> {
    let enrolled = stop.run_until_cancelled(enroll::enroll(&node)).await;
    match enrolled {
        Some(Ok(enrollment)) => node.set_enrollment(enrollment),
        // The caller may have stopped waiting.
        Some(Err(error)) => {
            let _ = ready.send(Err(error));
            return Ok(());
        }
        None => return Ok(()),
    }
    let node = Arc::new(node);
    let (events, mut received) = mpsc::channel(16);
    let stop_worker = CancellationToken::new();
    let stop_control_plane = CancellationToken::new();
    // The guards stop the children on every return.
    let _guards = (stop_worker.clone().drop_guard(), stop_control_plane.clone().drop_guard());
    let mut control_plane = JoinSet::new();
    let mut worker = JoinSet::new();
    if node.options.kind.has_control_plane() {
        control_plane.spawn(keep_running(node.clone(), ChildRole::ControlPlane, events.clone(), stop_control_plane.clone()));
    }
    if node.options.kind.has_worker() {
        worker.spawn(keep_running(node.clone(), ChildRole::Worker, events.clone(), stop_worker.clone()));
    }
    drop(events);

    let keeper = node.certificates.clone();
    let _certificates = keeper.map(|keeper| AbortOnDropHandle::new(tokio::spawn(certificates::reload_on_change(keeper))));
    let _discovery = AbortOnDropHandle::new(tokio::spawn(discovery::run(node.clone())));

    let (served, removal) = serve(&node, ready, &mut received, &stop).await;
    notify("STOPPING=1");
    // Leadership is transferred first: the worker may drain for half a minute.
    node.stopping.cancel();
    if served && removal.is_none() {
        wait_until_replaced(&mut received).await;
    }
    accept_pending_connections(&node).await;
    stop_worker.cancel();
    close_gateway(&node);
    wait_for_exit(&mut worker, &mut received).await;
    stop_control_plane.cancel();
    wait_for_exit(&mut control_plane, &mut received).await;
    removal.map_or(Ok(()), Err)
}

/// Reports on `ready` whether the node is ready, and waits until `stop` or until the node is removed from the cluster.
/// Returns whether its worker has served, and the error after a removal.
async fn serve(
    node: &Node,
    ready: oneshot::Sender<Result<ReadyInfo, StartError>>,
    received: &mut mpsc::Receiver<ChildEvent>,
    stop: &CancellationToken,
) -> (bool, Option<StartError>) {
    let mut readiness = Readiness::new(node);
    let outcome = tokio::select! {
        outcome = readiness.wait_until_ready(received) => outcome,
        () = stop.cancelled() => return (false, None),
    };
    let is_ready = outcome.is_ok();
    // The caller may have stopped waiting.
    let _ = ready.send(outcome);
    if !is_ready {
        return (false, None);
    }
    let mut removal = None;
    tokio::select! {
        () = stop.cancelled() => {}
        () = readiness.watch_recovery(received) => {}
        problem = removal_watch::wait_until_removed(node) => {
            tracing::error!(reason = %problem, "this node stops");
            removal = Some(StartError::Removed { name: node.enrollment().name.clone(), unfit: problem });
        }
    }
    (node.options.kind.has_worker(), removal)
}

/// Drops new connections, and waits until the worker has accepted the established ones, which would be reset.
async fn accept_pending_connections(node: &Node) {
    if !node.sockets.gateway().all(|listener| listener_gate::drop_new_connections(listener).is_ok()) {
        return;
    }
    let until = Instant::now() + ACCEPT_WAIT_MAX;
    loop {
        tokio::time::sleep(ACCEPT_CHECK_EVERY).await;
        if Instant::now() >= until || !node.sockets.gateway().any(listener_gate::has_pending_connections) {
            return;
        }
    }
}

/// No process accepts connections any more: refusing them is better than a reset after a wait in the queue.
fn close_gateway(node: &Node) {
    for listener in node.sockets.gateway() {
        if let Err(error) = rustix::net::shutdown(listener, rustix::net::Shutdown::Both) {
            tracing::warn!(error = %error, "new connections wait until the node is gone");
        }
    }
}

/// Waits until other nodes have replaced the instances of this one, for a limited time. The node serves meanwhile.
async fn wait_until_replaced(received: &mut mpsc::Receiver<ChildEvent>) {
    let replaced =
        async { while !matches!(received.recv().await, None | Some(ChildEvent::MayStop | ChildEvent::Ended(ChildRole::Worker, _))) {} };
    if tokio::time::timeout(LEAVE_WAIT_MAX, replaced).await.is_err() {
        tracing::warn!(
            waited.seconds = LEAVE_WAIT_MAX.as_secs(),
            "other nodes have not replaced all instances of this node in time; it stops"
        );
    }
}

/// Waits for the end of a child's task, and empties the event channel so that the task never blocks.
async fn wait_for_exit(child: &mut JoinSet<()>, received: &mut mpsc::Receiver<ChildEvent>) {
    loop {
        tokio::select! {
            ended = child.join_next() => match ended {
                None => return,
                Some(Err(error)) => tracing::error!(error = %error, "a child task failed"),
                Some(Ok(())) => {}
            },
            Some(_) = received.recv() => {}
        }
    }
}

/// Restarts a child until `stop`.
async fn keep_running(node: Arc<Node>, role: ChildRole, events: mpsc::Sender<ChildEvent>, stop: CancellationToken) {
    let mut restarts = RestartBackoff::default();
    let mut turnover = ReplacementBackoff::default();
    while !stop.is_cancelled() {
        let start = Instant::now();
        let record_end = |status: Option<&str>| {
            if role == ChildRole::Worker {
                node.crashes.send_modify(|crashes| crashes.record(start.elapsed(), status));
            }
        };
        let words = match run_once(&node, role, &events, &stop, turnover.life_min).await {
            Ok(ChildExit::Stopped) => {
                record_end(None);
                turnover.worker_replaced(start.elapsed());
                continue;
            }
            Ok(ChildExit::Exited(Ok(status))) => status.to_string(),
            Ok(ChildExit::Exited(Err(error))) | Err(error) => error.to_string(),
        };
        record_end(Some(&words));
        let wait = restarts.delay_after(start.elapsed());
        tracing::warn!(status = words, lived.ms = start.elapsed().as_millis(), wait.ms = wait.as_millis(), "{role} exited; restarting");
        // The receiver is gone when the node stops.
        let _ = events.send(ChildEvent::Ended(role, words)).await;
        tokio::select! {
            () = tokio::time::sleep(wait) => {}
            () = stop.cancelled() => {}
        }
    }
}

/// Runs a child once. A worker lives for `life_min` at least, unless it exits by itself or the node stops.
async fn run_once(
    node: &Arc<Node>,
    role: ChildRole,
    events: &mpsc::Sender<ChildEvent>,
    stop: &CancellationToken,
    life_min: Duration,
) -> std::io::Result<ChildExit> {
    // Read before the start: the worker may not be able to read a file that is replaced meanwhile.
    let files = ResolverFiles::read_current();
    let stop = &stop.child_token();
    let child::StartedChild { mut process, link, watchdog, secrets: secrets_socket, exit_notice } = child::start(node, role)?;
    tracing::info!(pid = process.id(), "{role} started");
    match role {
        ChildRole::ControlPlane => {
            // The next one advertises the new address. This one would wait for connections that have the old one.
            let has_moved = async {
                crate::addresses::next_change(node).await;
                stop.cancel();
                tokio::time::sleep(crate::limits::MOVED_STOP_WAIT_MAX).await;
            };
            tokio::select! {
                ended = child::wait(&mut process, role, &watchdog, stop) => Ok(ended),
                () = has_moved => process.kill().await.map(|()| ChildExit::Stopped),
                never = announce_stop(link, &node.stopping) => match never {},
            }
        }
        ChildRole::Worker => {
            let _priority = AbortOnDropHandle::new(tokio::spawn(exit_watch::raise_priority_on_exit(exit_notice, process.id())));
            let _files = AbortOnDropHandle::new(tokio::spawn(files.stop_worker_on_change(stop.clone(), life_min)));
            let serve = compile_pool::serve(node.clone(), process.id(), link, events.clone());
            let end = child::wait(&mut process, role, &watchdog, stop);
            let secrets = node.secrets.receive_all(&secrets_socket);
            let serve = async {
                tokio::select! {
                    served = serve => served,
                    kept = secrets => kept,
                }
            };
            tokio::pin!(serve, end);
            let ended = tokio::select! {
                ended = &mut end => ended,
                served = &mut serve => {
                    if let Err(error) = served {
                        tracing::error!(error = %error, "the link to the worker broke; the worker exits");
                    }
                    end.await
                }
            };
            node.secrets.receive_pending(&secrets_socket);
            Ok(ended)
        }
    }
}

/// Holds the link to a control plane, and sends a line on it when the node begins to stop.
async fn announce_stop(mut link: UnixStream, leaves: &CancellationToken) -> Infallible {
    leaves.cancelled().await;
    if let Err(error) = link.write_all(b"\n").await {
        tracing::debug!(error = %error, "cannot announce the stop to the control plane; it transfers leadership when it exits");
    }
    std::future::pending().await
}
