//! Watch events for objects, as server-sent events.
//!
//! List first, then watch from the list's `resourceVersion`, so that no change is missed. The id of an event is its
//! position. It is the same on all servers, so a client can continue on any of them.

use std::{cmp::Ordering, fmt, str::FromStr};

use model::id::{Index, Name};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use serde_json::Value;
use utoipa::ToSchema;

/// The query of `GET /v1/watch`. The `Last-Event-ID` header has precedence over `after`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ObjectQuery {
    /// Start after this position: the `resourceVersion` of a list, or an event id. Default: now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub after: Option<Position>,
    /// Only these kinds, separated by commas: `App,Instance`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// Only objects of this namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub namespace: Option<Name>,
}

/// A position in the stream of changes. `7` is after all changes of log entry 7, `7.2` after its change number 2.
/// Order: `7.2`, `7.3`, `7`, `8.0`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    /// The log index.
    pub index: Index,
    /// The last seen change of this entry; absent after all of them.
    pub within: Option<u32>,
}

impl Position {
    /// After all changes of the entry `index`.
    pub fn after(index: Index) -> Self {
        Self { index, within: None }
    }

    /// Whether the change `number` of the entry `index` is after this position.
    pub fn is_before(self, index: Index, number: u32) -> bool {
        index > self.index || (index == self.index && self.within.is_some_and(|seen| number > seen))
    }
}

impl Ord for Position {
    fn cmp(&self, other: &Self) -> Ordering {
        // A complete entry is after all of its parts, but `None` sorts first.
        let place = |position: &Self| (position.index, position.within.is_none(), position.within);
        place(self).cmp(&place(other))
    }
}

impl PartialOrd for Position {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for Position {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.within {
            None => write!(out, "{}", self.index.0),
            Some(number) => write!(out, "{}.{number}", self.index.0),
        }
    }
}

/// The text is not a position.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{text}` is not a watch position: write INDEX or INDEX.NUMBER, as returned by a list or an event")]
pub struct InvalidPosition {
    /// The text.
    pub text: String,
}

impl FromStr for Position {
    type Err = InvalidPosition;

    fn from_str(text: &str) -> Result<Self, InvalidPosition> {
        let invalid = || InvalidPosition { text: text.chars().take(64).collect() };
        let (index, within) = match text.split_once('.') {
            None => (text, None),
            Some((index, number)) => (index, Some(number.parse().map_err(|_| invalid())?)),
        };
        Ok(Self { index: Index(index.parse().map_err(|_| invalid())?), within })
    }
}

impl Serialize for Position {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Position {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
    }
}

/// An event of a watch. The tag is also the name of the server-sent event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", tag = "type")]
pub enum ObjectEvent {
    /// A new object.
    Added(ObjectChange),
    /// A changed object.
    Modified(ObjectChange),
    /// A deleted object.
    Deleted(ObjectChange),
    /// All changes up to here were sent. Sent at the start and periodically.
    Bookmark {
        /// The position, which is also the event id.
        #[schema(value_type = String)]
        at: Position,
    },
    /// The position is no longer available: list again. The stream ends.
    Compacted {
        /// The oldest available position.
        #[schema(value_type = u64)]
        oldest: Index,
    },
}

/// A changed object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ObjectChange {
    /// The position after the change, which is also the event id.
    #[schema(value_type = String)]
    pub at: Position,
    /// `App`, `Instance`, `Config`, …
    pub kind: String,
    /// Its namespace, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub namespace: Option<Name>,
    /// Its name. An `Instance` is one object, even during a rollout with two placements: the newest running one is
    /// shown.
    pub name: String,
    /// The object at the time of sending. It can be newer than this change, which a later event then repeats. Absent
    /// for a deleted object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub object: Option<Value>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_and_compares_positions() {
        let read = |text: &str| text.parse::<Position>();
        for text in ["0", "7", "7.0", "7.12"] {
            assert_eq!(read(text).map(|position| position.to_string()).as_deref(), Ok(text));
        }
        for text in ["", "x", "7.", ".1", "7.x", "-1", "7.1.2"] {
            assert!(read(text).is_err(), "{text}");
        }
        let check = |position: &str, index, number, expected| {
            assert_eq!(
                read(position).map(|position| position.is_before(Index(index), number)),
                Ok(expected),
                "{position} {index}.{number}"
            );
        };
        check("7", 7, 0, false);
        check("7", 8, 0, true);
        check("7.1", 7, 1, false);
        check("7.1", 7, 2, true);
        check("7.1", 6, 9, false);
    }

    #[test]
    fn orders_positions() {
        let positions = ["6", "7.0", "7.2", "7.10", "7", "8.0", "8"].map(|text| text.parse::<Position>().expect("a position"));
        assert!(positions.is_sorted_by(|before, after| before < after), "{positions:?}");
    }
}
