//! Rejects a reply that contradicts what its member has acknowledged in this term. openraft would panic on such a reply.
//!
//! The leader treats the member as unreachable. Only the reply is rejected, not the member's ID: the reply may come from a copy of
//! an intact member.

use std::{collections::BTreeMap, io, sync::Arc};

use antidote::Mutex;

use crate::{
    log::{LogId, Vote},
    message::AppendReply,
};

/// The last entry that a member acknowledged to one leader.
#[derive(Debug, Clone, Copy)]
struct Acknowledged {
    vote: Vote,
    upto: LogId,
}

/// Acknowledged entries by member. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct AckTracker(Arc<Mutex<BTreeMap<u64, Acknowledged>>>);

impl AckTracker {
    /// Compares the reply of member `id` to an append request, with entries up to `last` after `previous`, with its
    /// earlier replies to the same leader.
    pub(crate) fn check_append_reply(
        &self,
        id: u64,
        vote: Vote,
        (previous, last): (Option<LogId>, Option<LogId>),
        reply: &AppendReply,
    ) -> io::Result<()> {
        let mut acks = self.0.lock();
        let known = acks.get_mut(&id).filter(|ack| ack.vote == vote);
        let upto = match reply {
            AppendReply::Whole => last,
            AppendReply::Upto(upto) => *upto,
            AppendReply::Higher(_) => return Ok(()),
            AppendReply::Conflict => {
                let Some((ack, asked)) = known.zip(previous).filter(|(ack, asked)| ack.upto.index >= asked.index) else { return Ok(()) };
                let missing = asked.index;
                let acknowledged = ack.upto.index;
                let why = format!("member {id} lost entry {missing}, although it acknowledged entries up to {acknowledged}");
                return Err(io::Error::new(io::ErrorKind::InvalidData, why));
            }
        };
        let Some(upto) = upto else { return Ok(()) };
        match known {
            Some(ack) => ack.upto = ack.upto.max(upto),
            None => drop(acks.insert(id, Acknowledged { vote, upto })),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VOTE: Vote = Vote { term: 2, committed: true, node: 1 };

    fn at(index: u64) -> Option<LogId> {
        Some(LogId { term: 2, index })
    }

    #[test]
    fn detects_lost_acknowledged_entries() {
        let acks = AckTracker::default();
        let check = |vote, previous, last, reply| acks.check_append_reply(7, vote, (at(previous), at(last)), &reply);
        check(VOTE, 5, 5, AppendReply::Conflict).expect("nothing was acknowledged yet");
        check(VOTE, 3, 9, AppendReply::Whole).expect("it has them now");
        check(VOTE, 12, 14, AppendReply::Conflict).expect("entry 12 was not acknowledged");
        let error = check(VOTE, 9, 9, AppendReply::Conflict).expect_err("entry 9 was acknowledged");
        assert!(error.to_string().contains("lost entry 9") && error.to_string().contains("up to 9"), "{error}");
        check(VOTE, 9, 10, AppendReply::Whole).expect("the intact member is back");
        assert!(acks.check_append_reply(8, VOTE, (at(9), at(9)), &AppendReply::Conflict).is_ok(), "other members are unaffected");
        let next = Vote { term: 3, ..VOTE };
        check(next, 9, 9, AppendReply::Conflict).expect("another leader may have replaced the entries");
    }
}
