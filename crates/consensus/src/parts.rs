//! Large messages travel in parts, one at a time. Sent whole, they would fill the queue of a slow link, and the heartbeats
//! behind them would time out.

use std::{io, time::Duration};

use crate::{
    group::Timing,
    limits::{MESSAGE_BYTES_MAX, PART_BYTES_PER_MS_MAX, PART_BYTES_PER_MS_MIN, PART_ROUND_TRIP_PERCENT},
    message::Part,
};

/// The size of the parts for one member. Follows their round trip, which includes the queue that all senders share.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PartSize {
    bytes: usize,
    min: usize,
    max: usize,
    round_trip: Duration,
}

/// The messages of which some parts have arrived: one with entries, and one of a snapshot.
#[derive(Default)]
pub(crate) struct IncomingParts([Option<Incoming>; 2]);

struct Incoming {
    from: u64,
    transfer: u64,
    bytes: Vec<u8>,
}

impl PartSize {
    pub(crate) fn new(timing: Timing) -> Self {
        let min = (timing.heartbeat_ms * PART_BYTES_PER_MS_MIN) as usize;
        let max = (timing.heartbeat_ms * PART_BYTES_PER_MS_MAX) as usize;
        Self { bytes: min, min, max, round_trip: Duration::from_millis(timing.heartbeat_ms * PART_ROUND_TRIP_PERCENT / 100) }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Records that `sent` bytes were answered, or timed out, after `took`. Small messages say nothing about the link.
    pub(crate) fn record(&mut self, sent: usize, took: Duration) {
        if sent < self.min {
            return;
        }
        let fitting = (sent as u128 * self.round_trip.as_micros() / took.as_micros().max(1)).min(2 * sent as u128) as usize;
        let bytes = match took {
            // Heartbeats are failing: the queue has to drain.
            took if took > 2 * self.round_trip => self.min,
            took if took > self.round_trip => fitting.min(self.bytes),
            _ => fitting.max(self.bytes),
        };
        self.bytes = bytes.clamp(self.min, self.max);
    }
}

impl IncomingParts {
    /// Adds a part, and returns the message after the last one. A part may arrive twice.
    pub(crate) fn add(&mut self, from: u64, part: &Part) -> io::Result<Option<Vec<u8>>> {
        let slot = &mut self.0[usize::from(part.of_snapshot)];
        if part.offset == 0 {
            *slot = Some(Incoming { from, transfer: part.transfer, bytes: Vec::new() });
        }
        let continues =
            |known: &&mut Incoming| (known.from, known.transfer) == (from, part.transfer) && part.offset <= known.bytes.len() as u64;
        let known = slot.as_mut().filter(continues).ok_or_else(|| io::Error::other("the earlier parts of the message are missing"))?;
        known.bytes.truncate(part.offset as usize);
        if known.bytes.len() + part.bytes.len() > MESSAGE_BYTES_MAX {
            *slot = None;
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the parts exceed the limit of a message"));
        }
        known.bytes.extend_from_slice(&part.bytes);
        Ok(slot.take_if(|_| part.end).map(|whole| whole.bytes))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::group::Profile;

    #[test]
    fn part_size_follows_round_trip() {
        let check = |before, sent, took_ms, expected| {
            let mut size = PartSize { bytes: before, ..PartSize::new(Profile::Lan.timing()) };
            size.record(sent, Duration::from_millis(took_ms));
            assert_eq!(size.bytes(), expected, "{sent} bytes in {took_ms} ms at {before}");
        };
        check(16_000, 16_000, 0, 32_000);
        check(40_000, 40_000, 32, 50_000);
        check(100_000, 100_000, 1, 125_000);
        check(125_000, 125_000, 50, 100_000);
        check(125_000, 125_000, 81, 16_000);
        check(125_000, 20_000, 10, 125_000);
        check(125_000, 100, 300, 125_000);
    }

    #[test]
    fn assembles_parts_of_one_message() {
        let part = |transfer, offset, text: &'static str, end| Part { of_snapshot: false, transfer, offset, bytes: text.into(), end };
        let mut parts = IncomingParts::default();
        assert!(parts.add(1, &part(7, 2, "cd", false)).is_err(), "without a beginning");
        for next in [
            part(7, 0, "ab", false),
            part(7, 2, "cd", false),
            part(7, 2, "cd", false),
            Part { of_snapshot: true, ..part(8, 0, "x", false) },
        ] {
            assert_eq!(parts.add(1, &next).expect("it continues"), None);
        }
        assert!(parts.add(2, &part(7, 4, "e", true)).is_err(), "of another sender");
        assert!(parts.add(1, &part(6, 4, "e", true)).is_err(), "of another message");
        assert!(parts.add(1, &part(7, 5, "e", true)).is_err(), "after a gap");
        assert_eq!(parts.add(1, &part(7, 4, "e", true)).expect("the last one"), Some(b"abcde".to_vec()));
        let too_long = Part { bytes: Bytes::from(vec![0; MESSAGE_BYTES_MAX + 1]), ..part(9, 0, "", false) };
        assert!(parts.add(1, &too_long).is_err());
    }
}
