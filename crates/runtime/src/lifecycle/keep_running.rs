//! `reuse.keepRunning`: wakes the sandbox of each serving instance, and ends the sandboxes of all other instances once they have no requests.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use model::backoff::Backoff;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    limits::{RECHECK_INTERVAL, RESTART_DELAY_MAX, STANDBY_GRACE, WAKE_INTERVAL_MAX, WAKE_INTERVAL_MIN},
    wake::wake,
};
use crate::{error::SandboxError, program::Program, request::Purpose, reuse::standby::Duty};

impl Program {
    /// Whether the program has `reuse.keepRunning`.
    pub fn keeps_running(&self) -> bool {
        self.lifecycle.is_some() && self.reuse.policy.keeps_running
    }

    /// Whether the program has `reuse.keepRunning`, and must not run now.
    pub fn is_on_standby(&self) -> bool {
        let running = self.lifecycle.as_ref().and_then(|lifecycle| lifecycle.running.get());
        self.keeps_running() && running.is_none_or(|ordinals| ordinals.borrow().is_empty())
    }

    /// How often its sandbox was restarted after a fault of the program, in the last minutes in which it served.
    pub fn recent_crashes(&self) -> u32 {
        self.lifecycle.as_ref().map_or(0, |lifecycle| lifecycle.crashes.count())
    }

    /// Sets the instances that run between requests. After the first call the program stays in use until [`Self::retire`].
    pub fn set_running_instances(self: &Arc<Self>, ordinals: BTreeSet<u32>) {
        let Some(lifecycle) = self.lifecycle.as_ref().filter(|_| self.keeps_running()) else { return };
        let running = lifecycle.running.get_or_init(|| {
            let (sender, receiver) = watch::channel(BTreeSet::new());
            self.shared.tasks.spawn(supervise(Arc::clone(self), receiver));
            sender
        });
        running.send_if_modified(|known| std::mem::replace(known, ordinals) != *known);
    }
}

async fn supervise(program: Arc<Program>, mut running: watch::Receiver<BTreeSet<u32>>) {
    let mut tasks = BTreeMap::new();
    let lifecycle = program.lifecycle.as_ref().expect("the program keeps running");
    loop {
        let ordinals = running.borrow_and_update().clone();
        tasks.retain(|ordinal, _| ordinals.contains(ordinal));
        for &ordinal in &ordinals {
            let spawn = || AbortOnDropHandle::new(program.shared.tasks.spawn(keep_awake(Arc::clone(&program), ordinal)));
            tasks.entry(ordinal).or_insert_with(spawn);
        }
        let is_checked = {
            let mut until = lifecycle.checked_until.lock();
            *until = until.filter(|until| ordinals.is_empty() && Instant::now() < *until);
            until.is_some()
        };
        if !ordinals.is_empty() {
            lifecycle.crashes.forget_old();
        }
        let others = if is_checked { Duty::Checked } else { Duty::Standby };
        let duty = |ordinal| if ordinals.contains(&ordinal) { Duty::Serves } else { others };
        program.reuse.end_unused(duty, STANDBY_GRACE, program.timeout);
        tokio::select! {
            () = program.shared.ending.cancelled() => break,
            _ = running.changed() => {}
            () = sleep(RECHECK_INTERVAL) => {}
        }
    }
    drop(tasks);
    program.reuse.end_all();
    while program.reuse.end_unused(|_| Duty::Standby, STANDBY_GRACE, program.timeout) {
        sleep(RECHECK_INTERVAL).await;
    }
}

/// A wake request also starts a new sandbox if the previous sandbox has ended.
async fn keep_awake(program: Arc<Program>, ordinal: u32) {
    let mut restarts = Backoff::new(2 * WAKE_INTERVAL_MAX, RESTART_DELAY_MAX);
    while !program.shared.ending.is_cancelled() {
        // A request that waits would displace work that continues after a response.
        if program.reuse.is_occupied(ordinal) {
            sleep(RECHECK_INTERVAL).await;
            continue;
        }
        let delay = match wake(&program, ordinal, Purpose::Wake).await {
            Ok(wanted) => {
                restarts.reset();
                wanted.unwrap_or(WAKE_INTERVAL_MAX).clamp(WAKE_INTERVAL_MIN, WAKE_INTERVAL_MAX)
            }
            Err(SandboxError::Busy { .. }) => WAKE_INTERVAL_MAX,
            // The error is in the log of the component.
            Err(_) => restarts.next_delay(),
        };
        sleep(delay).await;
    }
}
