//! Reports leadership, state hashes and failures of the members to the oracle.

use std::time::Duration;

use consensus::{Checkpoint, Health, Leadership, memory_log::FLUSH_FAILED};

use crate::{
    Subject,
    network::{Member, SimulatedNetwork},
    oracle::Oracle,
    virtual_time::SimRuntime,
};

/// The failure message of a member after a simulated power cut.
pub(crate) const POWER_CUT: &str = "the power was cut";

/// Checkpoints for which a member still expects reports of others.
const CHECKPOINTS_OPEN: usize = 4;

pub(crate) fn observe_member<S: Subject>(id: u64, member: &Member<S>, oracle: &Oracle) {
    let mut leadership = member.leadership();
    let seen = oracle.clone();
    drop(SimRuntime::spawn(async move {
        loop {
            if let Leadership::Leading { term, .. } = *leadership.borrow_and_update() {
                seen.leads(id, term);
            }
            if leadership.changed().await.is_err() {
                return;
            }
        }
    }));
    let mut hashes = member.checkpoints();
    let seen = oracle.clone();
    drop(SimRuntime::spawn(async move {
        while hashes.changed().await.is_ok() {
            let checkpoint = *hashes.borrow_and_update();
            if let Some(checkpoint) = checkpoint {
                seen.hashed(id, checkpoint);
            }
        }
    }));
    let mut health = member.health();
    let seen = oracle.clone();
    drop(SimRuntime::spawn(async move {
        while health.changed().await.is_ok() {
            let failed = match &*health.borrow_and_update() {
                Health::Failed { message } if message != POWER_CUT && !message.contains(FLUSH_FAILED) => Some(message.clone()),
                _ => None,
            };
            if let Some(message) = failed {
                seen.violation(format!("member {id} failed: {message}"));
                return;
            }
        }
    }));
}

/// Members compare their states through the log, as in the product: each writes its hash at every checkpoint and checks
/// those of the others.
pub(crate) fn compare_through_log<S: Subject>(id: u64, member: Member<S>, network: SimulatedNetwork<S>, oracle: Oracle) {
    let process = member.process().clone();
    drop(SimRuntime::spawn(process.run(async move {
        let mut hashes = member.checkpoints();
        let mut open = Vec::<Checkpoint>::new();
        while hashes.changed().await.is_ok() {
            let Some(checkpoint) = *hashes.borrow_and_update() else { continue };
            let voters: Vec<u64> = member.membership().borrow().voters.iter().map(|peer| peer.id).collect();
            let state = member.state();
            let reasons = open.iter().filter_map(|before| state.divergence(id, *before, &voters));
            reasons.for_each(|reason| oracle.violation(format!("member {id} detects through the log that its state differs: {reason}")));
            let unique = network.next_write_id();
            let Some(command) = S::state_hash_report(id, checkpoint, unique) else { continue };
            open.push(checkpoint);
            let surplus = open.len().saturating_sub(CHECKPOINTS_OPEN);
            open.drain(..surplus);
            // Without a leader this checkpoint is skipped.
            let Some((_, leader)) = network.leader() else { continue };
            if let Ok(Ok(_)) = SimRuntime::timeout(Duration::from_secs(1), leader.propose(command)).await {
                oracle.compared_through_log();
            }
        }
    })));
}
