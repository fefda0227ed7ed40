//! Shared by the tests of the logs.

use api::{
    time::Time,
    v1::{LogLine, LogStream},
};
use model::id::{RevisionNumber, Timestamp};

use super::guest_queue::LogRate;

/// Above the rate of any test.
pub(crate) const ANY_RATE: LogRate = LogRate { lines: 1_000_000, bytes: 1 << 40 };

pub(crate) fn line(component: &str, at: u64, request: Option<&str>, text: &str) -> LogLine {
    LogLine {
        at: Time(Timestamp(at)),
        component: component.parse().unwrap(),
        revision: RevisionNumber(1),
        node: String::new(),
        stream: LogStream::Stdout,
        request_id: request.map(str::to_owned),
        trace_id: None,
        text: text.to_owned(),
    }
}
