//! Clients that write and read concurrently with faults, and report every response to the oracle.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use consensus::ProposeError;

use crate::{
    Random, Subject,
    network::{Member, SimulatedNetwork},
    oracle::Oracle,
    scenario::ReadMode,
    virtual_time::SimRuntime,
};

/// Timeout of a request.
const PATIENCE: Duration = Duration::from_millis(800);

pub(crate) struct Client<S: Subject> {
    pub(crate) network: SimulatedNetwork<S>,
    pub(crate) oracle: Oracle,
    pub(crate) random: Random,
    pub(crate) read_mode: ReadMode,
    /// The id of its next write; unique among all clients.
    pub(crate) next: u64,
    /// Its last write, if the outcome is unknown.
    pub(crate) unconfirmed: Option<S::Command>,
}

impl<S: Subject> Client<S> {
    /// Writes, and sometimes reads, until the round ends.
    pub(crate) async fn work(mut self, over: Arc<AtomicBool>) -> Self {
        while !over.load(Ordering::Relaxed) {
            self.write().await;
            if self.random.chance(250) {
                self.read().await;
            }
            SimRuntime::sleep(Duration::from_millis(self.random.below(60))).await;
        }
        self
    }

    /// Sends one write, usually to the leader. Returns whether it was acknowledged.
    pub(crate) async fn write(&mut self) -> bool {
        let Some((_, member)) = self.pick_member() else { return false };
        let unique = self.next;
        self.next += 1;
        let again = self.unconfirmed.take().and_then(|command| S::retry(&command, unique));
        let command = again.unwrap_or_else(|| member.state().write(unique, &mut self.random));
        let shown_before = self.oracle.shown_index();
        S::deleted_object(&command).into_iter().for_each(|object| self.oracle.object_deleted(object));
        let response = SimRuntime::timeout(PATIENCE, member.propose(command.clone())).await;
        match response {
            Ok(Ok((index, answer))) => {
                self.oracle.acknowledged(unique, shown_before, index);
                S::written_object(&command, &answer).into_iter().for_each(|made| self.oracle.object_written(made));
                S::consistent_responses(&command, &answer)
                    .into_iter()
                    .for_each(|(what, response)| self.oracle.check_consistent_response(what, response));
                return true;
            }
            Ok(Err(ProposeError::NotLeader { .. } | ProposeError::Storage { .. } | ProposeError::Stopped)) => self.oracle.refused(unique),
            Ok(Err(_)) | Err(_) => {
                self.unconfirmed = Some(command);
                self.oracle.unknown();
            }
        }
        false
    }

    /// One linearizable read from any member.
    async fn read(&mut self) {
        let Some((id, member)) = self.random.pick(&self.network.running()) else { return };
        let expected = self.oracle.acknowledged_state();
        let shown_before = self.oracle.shown_index();
        let waited = match self.read_mode {
            ReadMode::Linearizable => matches!(SimRuntime::timeout(PATIENCE + PATIENCE, member.read_barrier(PATIENCE)).await, Ok(Ok(_))),
            ReadMode::Stale => true,
        };
        if waited {
            // Checks the state's own index; the barrier itself may be wrong.
            self.oracle.read(id, shown_before, &expected, member.state().as_ref());
        }
    }

    fn pick_member(&mut self) -> Option<(u64, Member<S>)> {
        let running = self.network.running();
        let leading: Vec<_> = running.iter().filter(|(_, member)| member.leadership().borrow().is_leading()).cloned().collect();
        if leading.is_empty() || self.random.chance(50) { self.random.pick(&running) } else { self.random.pick(&leading) }
    }
}
