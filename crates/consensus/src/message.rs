//! Wire format of the messages between members.
//!
//! Every message is one frame. Append variants only and never change fields, so that members of different versions
//! understand each other.

use std::io;

use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    frame::{self, Schema},
    group::{GroupId, Peer},
    log::{Entry, LogId, Vote},
    log_guard::{Acknowledgments, LogReport},
    settings::MemberIdentity,
};

/// A message with its recipient. Members reject messages for another member or group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Envelope {
    pub(crate) group: GroupId,
    pub(crate) to: u64,
    pub(crate) message: Message,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Message {
    AppendV1 { vote: Vote, previous: Option<LogId>, entries: Vec<Entry>, committed: Option<LogId> },
    VoteV1 { vote: Vote, last: Option<LogId>, transfer: bool },
    PreVoteV1 { vote: Vote, last: Option<LogId>, transfer: bool },
    TransferV1 { vote: Vote, to: u64, last: Option<LogId> },
    SnapshotV1(SnapshotChunk),
    ReadIndexV1,
    RoomV1,
    PartV1(Part),
    LogReportV1(LogReport),
}

/// A part of an encoded [`Envelope`]. The reply to the last part is the reply to the whole.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Part {
    /// Entries and a snapshot may be in transit at the same time.
    pub(crate) of_snapshot: bool,
    /// Identifies the whole among the messages of its sender.
    pub(crate) transfer: u64,
    pub(crate) offset: u64,
    pub(crate) bytes: Bytes,
    pub(crate) end: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SnapshotChunk {
    pub(crate) vote: Vote,
    /// Identifies the transfer; unique per leader and term.
    pub(crate) transfer: u64,
    /// Position in the snapshot file.
    pub(crate) offset: u64,
    pub(crate) bytes: Bytes,
    pub(crate) end: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum MessageReply {
    AppendV1(AppendReply),
    VoteV1 {
        vote: Vote,
        granted: bool,
        last: Option<LogId>,
    },
    TransferV1(TransferReply),
    SnapshotV1(SnapshotReply),
    ReadIndexV1(ReadIndexReply),
    RoomV1(bool),
    /// A part before the last one has arrived.
    PartV1,
    LogReportV1(LogReport),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum AppendReply {
    Whole,
    Upto(Option<LogId>),
    Conflict,
    Higher(Vote),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum TransferReply {
    Accepted,
    VoteChanged { expected: Vote, actual: Vote },
    NotFlushed { expected: Option<LogId>, actual: Option<LogId> },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SnapshotReply {
    /// The offset to continue from; 0 restarts.
    SendFrom(u64),
    /// The snapshot is installed, or `vote` is higher than the sender's.
    Done { vote: Vote },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ReadIndexReply {
    At(u64),
    NotLeader { leader: Option<Peer> },
    NoQuorum,
}

pub(crate) fn encode(envelope: &Envelope) -> io::Result<Bytes> {
    frame::encode(Schema::Message, envelope).map(Bytes::from).map_err(invalid)
}

pub(crate) fn decode(bytes: &[u8]) -> io::Result<Envelope> {
    read(Schema::Message, bytes)
}

/// The term and the member that claims leadership in `message`, as `(term, member)`. Only messages that leaders send
/// contain it. For transports that check that a term has one leader.
///
/// # Errors
/// Not a message.
pub fn leader_of_message(message: &[u8]) -> io::Result<Option<(u64, u64)>> {
    let vote = match decode(message)?.message {
        Message::AppendV1 { vote, .. } | Message::TransferV1 { vote, .. } => vote,
        Message::SnapshotV1(chunk) => chunk.vote,
        Message::VoteV1 { .. }
        | Message::PreVoteV1 { .. }
        | Message::ReadIndexV1
        | Message::RoomV1
        | Message::PartV1(_)
        | Message::LogReportV1(_) => {
            return Ok(None);
        }
    };
    Ok(vote.committed.then_some((vote.term, vote.node)))
}

/// Whether `message` asks for a vote or a pre-vote.
pub fn is_vote_request(message: &[u8]) -> bool {
    decode(message).is_ok_and(|envelope| matches!(envelope.message, Message::VoteV1 { .. } | Message::PreVoteV1 { .. }))
}

/// The reply of the member `identity` while its log is closed, if `message` needs only the `saved` record. That record may be the only
/// evidence against an outdated member.
pub fn reply_without_log(message: &[u8], identity: MemberIdentity, saved: Acknowledgments) -> Option<Bytes> {
    let envelope = decode(message).ok().filter(|envelope| (envelope.group, envelope.to) == (identity.group, identity.node_id))?;
    let Message::LogReportV1(_) = envelope.message else { return None };
    encode_reply(&MessageReply::LogReportV1(LogReport { record: saved, last: None })).ok()
}

pub(crate) fn encode_reply(reply: &MessageReply) -> io::Result<Bytes> {
    frame::encode(Schema::Reply, reply).map(Bytes::from).map_err(invalid)
}

pub(crate) fn decode_reply(bytes: &[u8]) -> io::Result<MessageReply> {
    read(Schema::Reply, bytes)
}

fn read<T: DeserializeOwned>(schema: Schema, bytes: &[u8]) -> io::Result<T> {
    frame::decode(schema, bytes).map_err(invalid)
}

fn invalid(error: frame::FrameError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    const AT: LogId = LogId { term: 3, index: 300 };
    const VOTE: Vote = Vote { term: 3, committed: true, node: 2 };

    fn report() -> LogReport {
        let mut guard = crate::log_guard::LogGuard::new(2, crate::Profile::Lan.timing(), Acknowledgments::default());
        guard.acknowledge(2, Some(AT), Some(AT));
        LogReport { record: guard.record().clone(), last: Some(AT) }
    }

    fn messages() -> Vec<Message> {
        let entry = Entry { id: AT, payload: Bytes::from_static(b"payload") };
        let chunk = SnapshotChunk { vote: VOTE, transfer: 4, offset: 1 << 20, bytes: Bytes::from_static(b"piece"), end: true };
        vec![
            Message::AppendV1 { vote: VOTE, previous: Some(AT), entries: vec![entry], committed: None },
            Message::VoteV1 { vote: VOTE, last: Some(AT), transfer: true },
            Message::PreVoteV1 { vote: VOTE, last: None, transfer: false },
            Message::TransferV1 { vote: VOTE, to: 7, last: Some(AT) },
            Message::SnapshotV1(chunk),
            Message::ReadIndexV1,
            Message::RoomV1,
            Message::PartV1(Part { of_snapshot: false, transfer: 4, offset: 300, bytes: Bytes::from_static(b"part"), end: true }),
            Message::LogReportV1(report()),
        ]
    }

    fn replies() -> Vec<MessageReply> {
        let peer = Peer { id: 7, address: "a:1".to_owned() };
        vec![
            MessageReply::AppendV1(AppendReply::Whole),
            MessageReply::AppendV1(AppendReply::Upto(Some(AT))),
            MessageReply::AppendV1(AppendReply::Conflict),
            MessageReply::AppendV1(AppendReply::Higher(VOTE)),
            MessageReply::VoteV1 { vote: VOTE, granted: true, last: Some(AT) },
            MessageReply::TransferV1(TransferReply::Accepted),
            MessageReply::TransferV1(TransferReply::VoteChanged { expected: VOTE, actual: VOTE }),
            MessageReply::TransferV1(TransferReply::NotFlushed { expected: Some(AT), actual: None }),
            MessageReply::SnapshotV1(SnapshotReply::SendFrom(9)),
            MessageReply::SnapshotV1(SnapshotReply::Done { vote: VOTE }),
            MessageReply::ReadIndexV1(ReadIndexReply::At(300)),
            MessageReply::ReadIndexV1(ReadIndexReply::NotLeader { leader: Some(peer) }),
            MessageReply::ReadIndexV1(ReadIndexReply::NoQuorum),
            MessageReply::RoomV1(true),
            MessageReply::PartV1,
            MessageReply::LogReportV1(report()),
        ]
    }

    fn hex(bytes: &[u8]) -> String {
        bytes[frame::HEADER_BYTES..].iter().map(|byte| format!("{byte:02x}")).collect()
    }

    #[test]
    fn message_encoding_is_stable() {
        let envelope = |message| Envelope { group: GroupId([6; 16]), to: 5, message };
        let written: Vec<String> = messages().into_iter().map(|message| hex(&encode(&envelope(message)).expect("encodes"))).collect();
        expect![[r#"
            0606060606060606060606060606060605000301020103fb2c010103fb2c01077061796c6f616400
            0606060606060606060606060606060605010301020103fb2c0101
            0606060606060606060606060606060605020301020000
            060606060606060606060606060606060503030102070103fb2c01
            06060606060606060606060606060606050403010204fc0000100005706965636501
            060606060606060606060606060606060505
            060606060606060606060606060606060506
            0606060606060606060606060606060605070004fb2c01047061727401
            060606060606060606060606060606060508010203fb2c010103fb2c01"#]]
        .assert_eq(&written.join("\n"));
        for message in messages() {
            assert_eq!(decode(&encode(&envelope(message.clone())).expect("encodes")).expect("decodes"), envelope(message));
        }
    }

    #[test]
    fn reply_encoding_is_stable() {
        let written: Vec<String> = replies().iter().map(|reply| hex(&encode_reply(reply).expect("encodes"))).collect();
        expect![[r#"
            0000
            00010103fb2c01
            0002
            0003030102
            01030102010103fb2c01
            0200
            0201030102030102
            02020103fb2c0100
            030009
            0301030102
            0400fb2c01
            0401010703613a31
            0402
            0501
            06
            07010203fb2c010103fb2c01"#]]
        .assert_eq(&written.join("\n"));
        for reply in replies() {
            assert_eq!(decode_reply(&encode_reply(&reply).expect("encodes")).expect("decodes"), reply);
        }
    }

    #[test]
    fn finds_leader_in_messages() {
        let envelope = |message| Envelope { group: GroupId([6; 16]), to: 5, message };
        let leaders: Vec<_> = messages()
            .into_iter()
            .map(|message| leader_of_message(&encode(&envelope(message)).expect("encodes")).expect("a message"))
            .collect();
        assert_eq!(leaders, [Some((3, 2)), None, None, Some((3, 2)), Some((3, 2)), None, None, None, None]);
        let asks = Vote { committed: false, ..VOTE };
        let append = Message::AppendV1 { vote: asks, previous: None, entries: Vec::new(), committed: None };
        assert_eq!(leader_of_message(&encode(&envelope(append)).expect("encodes")).expect("a message"), None);
        assert!(leader_of_message(b"nothing").is_err());
    }

    #[test]
    fn rejects_message_as_reply() {
        let envelope = Envelope { group: GroupId::default(), to: 1, message: Message::ReadIndexV1 };
        assert!(decode_reply(&encode(&envelope).expect("encodes")).is_err());
    }
}
