//! Sends the reports of the worker, and takes what their answers say about the cluster.

use api::{
    node::{DUPLICATE_WORKER, REPORT_PATH, Report, ReportAnswer, UNCHANGED_PATH, WorkerQuery},
    pace::Pace,
    peer::Introduction,
};
use model::{id::Generation, node_fault::FaultKind};
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until, timeout},
};

use super::{ControlPlaneClient, ControlPlaneError, DrainState};
use crate::{
    assignment::state::AgentStatus,
    clock::now,
    control_plane::servers::other_servers,
    event_buffer::EventBuffer,
    limits::{REPORT_PAUSE_PER_PLACEMENT, retry_backoff},
};

/// Whether `report` can wait for the next regular one. A route of any app is a new generation on all nodes, and the servers need
/// that only from nodes with its instances. `own` is the last generation that concerned a program of this node.
fn can_wait(report: &Report, own: Generation, last: &Report) -> bool {
    let is_same = || *last == Report { generation: last.generation, sequence: last.sequence, ..report.clone() };
    own <= last.generation && is_same()
}

impl ControlPlaneClient {
    /// Sends a report whenever the status changes, and every few seconds; ends with the agent. A report waits until its assignment is on
    /// disk (`kept`): an instance that was reported as ready is back after a power failure.
    pub async fn send_reports(
        &self,
        mut status: watch::Receiver<AgentStatus>,
        mut kept: watch::Receiver<Generation>,
        event_buffer: &EventBuffer,
        mut introduction: watch::Receiver<Option<Introduction>>,
    ) {
        let mut backoff = retry_backoff();
        let (mut events, mut authorities, mut leaving) =
            (event_buffer.subscribe(), self.identity.subscribe(), self.drain_state.subscribe());
        // Above the numbers of earlier workers: in a container the next one has the same process id.
        let mut sequence = now().0;
        let (mut last, mut due) = (None::<Report>, Instant::now());
        loop {
            events.mark_unchanged();
            authorities.mark_unchanged();
            let leaves = *leaving.borrow_and_update() != DrainState::Running;
            let (pace, current) = (*self.pace.borrow(), status.borrow_and_update().clone());
            sequence += 1;
            let report = current.assignment.report(std::process::id()).map(|report| {
                let (authorities, introduction) = (Some(self.identity.authorities()), introduction.borrow_and_update().clone());
                let mut report =
                    Report { sequence, authorities, introduction, leaving: leaves, precompiling: current.precompiling, pace, ..report };
                event_buffer.fill_report(&mut report, &current.assignment);
                report
            });
            let own = current.assignment.own_generation();
            let placements = u32::try_from(current.assignment.placements().size()).unwrap_or(u32::MAX);
            let query = WorkerQuery::new(self.process(), Some(current.assignment.position()));
            drop(current);
            match report {
                None => due = Instant::now() + pace.report_every(),
                Some(report) if Instant::now() < due && last.as_ref().is_some_and(|last| can_wait(&report, own, last)) => {}
                Some(report) => {
                    if kept.wait_for(|kept| *kept >= report.generation).await.is_err() {
                        return;
                    }
                    // A report that fails may have arrived, so the last one is forgotten.
                    let sent = self.report(report, last.take(), query).await;
                    let Ok(accepted) = sent.inspect_err(|error| tracing::debug!(error = %error, "cannot send a report")) else {
                        if leaves {
                            self.drain_state.send_replace(DrainState::Drained);
                        }
                        sleep(backoff.next_delay()).await;
                        continue;
                    };
                    event_buffer.acknowledge(&accepted.events);
                    backoff.reset();
                    // The servers expect the next report by the pace of this one. A node that leaves waits for an answer.
                    due = Instant::now() + if leaves { Pace::Normal } else { pace }.report_every();
                    last = Some(accepted);
                }
            }
            tokio::select! {
                changed = status.changed() => if changed.is_err() { return },
                // The event buffer outlives this loop, so its stream never ends.
                Ok(()) = events.changed() => {}
                Ok(()) = authorities.changed() => {}
                Ok(()) = leaving.changed() => {}
                Ok(()) = introduction.changed() => {}
                () = sleep_until(due) => continue,
            }
            let while_starting = pace.report_delay_while_starting().max(REPORT_PAUSE_PER_PLACEMENT * placements);
            let _ = timeout(while_starting, status.wait_for(|status| status.settled)).await;
            if !pace.report_delay().is_zero() {
                sleep(pace.report_delay()).await;
            }
        }
    }

    /// Sends only the number of the `last` report if `report` says the same.
    async fn report(&self, report: Report, last: Option<Report>, query: WorkerQuery) -> Result<Report, ControlPlaneError> {
        if let Some(last) = last
            && let Some(unchanged) = report.unchanged_since(&last)
        {
            match self.exchange("a report", &query.append_to(UNCHANGED_PATH), &unchanged).await {
                Err(ControlPlaneError::Refused { .. }) => {}
                answer => return Ok(self.take_answer(last, &answer?)),
            }
        }
        let answer = self.exchange("a report", &query.append_to(REPORT_PATH), &report).await;
        if matches!(&answer, Err(ControlPlaneError::Refused { status, .. }) if *status == DUPLICATE_WORKER)
            && !self.is_duplicate.send_replace(true)
        {
            let help = FaultKind::Duplicated.remedy();
            tracing::warn!(help, "another machine runs with the identity of this node; the servers refuse this worker's reports");
        }
        Ok(self.take_answer(report, &answer?))
    }

    fn take_answer(&self, report: Report, answer: &ReportAnswer) -> Report {
        self.is_duplicate.send_replace(false);
        answer.authorities.iter().for_each(|authorities| self.identity.update_authorities(authorities));
        self.egress_deny_list.send_if_modified(|closed| {
            let news = *closed != answer.closed;
            closed.clone_from(&answer.closed);
            news
        });
        self.pace.send_replace(answer.pace);
        if report.leaving && answer.may_leave {
            self.drain_state.send_if_modified(|leaving| {
                *leaving != DrainState::Drained && {
                    *leaving = DrainState::Drained;
                    true
                }
            });
        }
        self.update_servers(answer);
        report
    }

    fn update_servers(&self, answer: &ReportAnswer) {
        let Some(servers) = self.transport.servers() else {
            self.peers.update(other_servers(answer, self.identity.identity()));
            return;
        };
        servers.update_addresses(answer);
        if answer.move_below.is_some() {
            self.moves.send_replace(answer.move_below);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{assignment::state::AssignmentState, fixtures::assignment};

    #[test]
    fn a_worker_reports_only_what_concerns_it() {
        let mut state = AssignmentState::default();
        state.accept(assignment(5, Vec::new()).into()).unwrap();
        let last = state.report(1).unwrap();
        let next = Report { generation: Generation(9), sequence: 2, ..last.clone() };
        assert!(can_wait(&next, Generation(5), &last), "another app has a new route");
        assert!(!can_wait(&next, Generation(9), &last), "`apply` waits until the nodes of its app have switched");
        assert!(!can_wait(&Report { leaving: true, ..next }, Generation(5), &last));
    }
}
