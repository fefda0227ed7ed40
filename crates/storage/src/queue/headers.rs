//! The headers of a stored message: those of its publisher, and the trail of a dead letter. Their names and forms are part of the format.
//!
//! All of them are stored as CloudEvents extensions, so that they cannot collide with the `ce-id`, `ce-source` and `ce-time` of a delivery.

use std::{fmt, str::FromStr};

use model::id::Timestamp;

use super::message::{Message, NewMessage};

/// The attributes that identify an event: as a publisher sends them, as they are stored, and the extension with the value of the Queue.
pub(super) const IDENTITY: [(&str, &str, &str); 3] = [
    ("ce-id", "ce-shoaleventid", "ce-shoalid"),
    ("ce-source", "ce-shoaleventsource", "ce-shoalsource"),
    ("ce-time", "ce-shoaleventtime", "ce-shoaltime"),
];

/// Where a message failed, oldest first: `TOPIC:ARRIVAL`, separated by commas. No publisher can send it.
const TRAIL: &str = "ce-deadlettertrail";

/// The first [`Arrival`] of a dead letter that was given back. No publisher can send it.
const RETRY_OF: &str = "ce-deadletterretryof";

/// The id and the time with which a topic first got a message. The time tells apart topics that had the same name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Arrival {
    pub id: u64,
    pub at: Timestamp,
}

/// As in `ce-id`.
impl fmt::Display for Arrival {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}-{}", self.id, self.at.0)
    }
}

impl FromStr for Arrival {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (id, at) = text.split_once('-').ok_or(())?;
        Ok(Self { id: id.parse().map_err(drop)?, at: Timestamp(at.parse().map_err(drop)?) })
    }
}

impl NewMessage {
    /// The stored form of the headers of a publisher, whose names are in lower case. Leaves out what every delivery has anyway.
    pub fn stored_headers(headers: impl IntoIterator<Item = (String, String)>) -> Vec<(String, String)> {
        let stored = |(name, value): (String, String)| match IDENTITY.iter().find(|(sent, ..)| *sent == name) {
            // CloudEvents allows no empty value.
            Some((_, stored, _)) => (!value.is_empty()).then(|| ((*stored).to_owned(), value)),
            None => (name != "ce-specversion").then_some((name, value)),
        };
        headers.into_iter().filter_map(stored).collect()
    }
}

impl Message {
    /// The headers as the publisher sent them.
    pub fn published_headers(&self) -> impl Iterator<Item = (&str, &str)> {
        self.headers.iter().filter(|(name, _)| name != TRAIL && name != RETRY_OF).map(|(name, value)| {
            let sent = IDENTITY.iter().find(|(_, stored, _)| stored == name).map_or(name.as_str(), |(sent, ..)| *sent);
            (sent, value.as_str())
        })
    }

    /// The arrival of the message `id`, before any retry from a dead-letter topic.
    pub fn arrival(&self, id: u64) -> Arrival {
        self.header(RETRY_OF).and_then(|text| text.parse().ok()).unwrap_or(Arrival { id, at: self.at })
    }

    /// Whether the message, now in `topic`, has gone from there to the dead-letter topic `target` before.
    pub fn has_gone(&self, topic: u64, target: u64) -> bool {
        let topics: Vec<u64> = self.trail().into_iter().map(|(topic, _)| topic).chain([topic]).collect();
        topics.windows(2).any(|hop| hop == [topic, target])
    }

    /// Records that it failed in `topic`.
    pub fn extend_trail(&mut self, topic: u64, arrival: Arrival) {
        let mut trail = self.trail();
        trail.push((topic, arrival));
        self.set_trail(&trail);
        self.set_header(RETRY_OF, None);
    }

    /// Undoes the last step of the trail, for a dead letter that goes back to `topic`.
    pub fn return_to(&mut self, topic: u64) {
        let mut trail = self.trail();
        let arrival = trail.pop_if(|(last, _)| *last == topic).map(|(_, arrival)| arrival.to_string());
        self.set_trail(&trail);
        self.set_header(RETRY_OF, arrival);
    }

    fn trail(&self) -> Vec<(u64, Arrival)> {
        let step = |text: &str| {
            let (topic, arrival) = text.split_once(':')?;
            Some((topic.parse().ok()?, arrival.parse().ok()?))
        };
        self.header(TRAIL).into_iter().flat_map(|text| text.split(',')).filter_map(step).collect()
    }

    fn set_trail(&mut self, trail: &[(u64, Arrival)]) {
        let steps: Vec<String> = trail.iter().map(|(topic, arrival)| format!("{topic}:{arrival}")).collect();
        self.set_header(TRAIL, (!steps.is_empty()).then(|| steps.join(",")));
    }

    fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    fn set_header(&mut self, name: &str, value: Option<String>) {
        self.headers.retain(|(known, _)| known != name);
        self.headers.extend(value.map(|value| (name.to_owned(), value)));
    }
}
