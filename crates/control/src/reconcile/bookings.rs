//! What each component books: more as soon as an instance uses more, less once it has used at most half for ten minutes. Steady load changes
//! nothing. While an instance waits for memory, nothing books more than it uses.

use std::collections::{BTreeMap, BTreeSet};

use model::{
    booking::BookingRange,
    id::{AppId, ComponentId, RevisionNumber, Timestamp},
};
use state::{AppFeature, AppRecord, State, command::PlanStep};

use super::limits::{BOOKING_HOLD_MILLIS, BOOKING_SWEEP_MILLIS, REBOOKS_PER_PLAN_MAX, SHORT_SWEEP_MILLIS, UNMEASURED_OFFER_BYTES_MAX};
use crate::views::load::ClusterLoad;

/// It lasts for one term: a new leader raises at once, and lowers after the hold time.
#[derive(Debug, Default)]
pub(super) struct Bookings {
    low: BTreeMap<(ComponentId, RevisionNumber), Low>,
    /// When the apps without load were last looked at.
    swept_at: Timestamp,
}

/// A time in which a lower booking would have done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Low {
    since: Timestamp,
    bytes: u64,
}

impl Bookings {
    pub(super) fn decide(&mut self, state: &State, load: &ClusterLoad, now: Timestamp) -> Vec<PlanStep> {
        let is_short =
            state.apps_with(AppFeature::Pending).flat_map(|app| app.pending.values()).any(|pending| pending.kind().may_lack_memory());
        let sweep_millis = if is_short { SHORT_SWEEP_MILLIS } else { BOOKING_SWEEP_MILLIS };
        let apps: Vec<&AppRecord> = if now.0.abs_diff(self.swept_at.0) >= sweep_millis {
            self.swept_at = now;
            self.low.retain(|(id, number), _| state.app(&id.app).is_some_and(|app| app.active_revisions().any(|active| active == *number)));
            state.apps().collect()
        } else {
            load.totals.keys().map(|id| &id.app).collect::<BTreeSet<&AppId>>().into_iter().filter_map(|app| state.app(app)).collect()
        };
        let mut steps = Vec::new();
        for app in apps.into_iter().filter(|app| !app.is_deleting) {
            let revisions = app.active_revisions().filter_map(|number| state.revision(&app.id, number));
            for (revision, spec) in revisions.flat_map(|revision| revision.frozen.spec.components.iter().map(move |spec| (revision, spec)))
            {
                let (range, booked) = (revision.frozen.booking_range(spec), revision.booking(spec));
                let key = (app.id.component(spec.name.clone()), revision.number);
                let peak = load.memory_peaks.get(&key.0).copied().unwrap_or(0);
                let mut low = self.low.remove(&key);
                let bytes = match next_booking(range, booked, peak, &mut low, now) {
                    bytes if bytes > booked => raised(booked, bytes, in_place(state, &key)),
                    bytes if is_short => bytes.min(range.for_peak(peak)),
                    bytes => bytes,
                };
                // More would keep a rollout on a full node from ending. Its instances borrow until then.
                if bytes < booked || bytes > booked && app.settled_revision() == Some(revision.number) {
                    steps.push(PlanStep::Rebook { component: key.0.clone(), revision: revision.number, bytes });
                }
                self.low.extend(low.map(|low| (key, low)));
            }
        }
        steps.truncate(REBOOKS_PER_PLAN_MAX);
        steps
    }
}

/// The largest bookings, in whole MiB, for which each node of a component has room.
#[derive(Debug, Clone, Copy)]
struct Room {
    offered: u64,
    /// Without the last of the offer, which a small node needs for itself.
    real: u64,
}

fn in_place(state: &State, (id, number): &(ComponentId, RevisionNumber)) -> Option<Room> {
    let own = state.placements_of(&id.app).filter(|one| one.instance.component == *id && one.revision == *number && one.should_run());
    let room = |one: &state::Placement| {
        let offer = scheduler::capacity::offered_memory(state, state.node(one.node)?);
        let within = |total: u64| (one.memory_bytes + total.saturating_sub(state.booked_memory(one.node))) >> 20 << 20;
        Some(Room { offered: within(offer), real: within(offer - UNMEASURED_OFFER_BYTES_MAX.min(offer / 6)) })
    };
    own.filter_map(room).reduce(|least, room| Room { offered: least.offered.min(room.offered), real: least.real.min(room.real) })
}

/// First as much as the instances can have where they are. Then they borrow, until they need so much that they move.
fn raised(booked: u64, wanted: u64, room: Option<Room>) -> u64 {
    match room {
        Some(room) if room.real > booked => wanted.min(room.real),
        Some(room) if room.offered >= wanted => booked,
        _ => wanted,
    }
}

fn next_booking(range: BookingRange, booked: u64, peak: u64, low: &mut Option<Low>, now: Timestamp) -> u64 {
    let wanted = range.for_peak(peak);
    if wanted > booked / 2 {
        *low = None;
        return if peak > booked { wanted } else { booked };
    }
    // An earlier one has led to this booking.
    let known = low.filter(|low| low.bytes < booked).unwrap_or(Low { since: now, bytes: 0 });
    let low = low.insert(Low { bytes: known.bytes.max(wanted), ..known });
    if now.millis_since(low.since) >= BOOKING_HOLD_MILLIS { low.bytes } else { booked }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The minute and the amount of each change, for a peak in each minute. In MiB.
    fn changes(mut booked: u64, peaks: impl IntoIterator<Item = u64>) -> Vec<(u64, u64)> {
        let (range, mut low) = (BookingRange::new(256 << 20, None), None);
        let change = |(minute, peak): (u64, u64)| {
            let next = next_booking(range, booked << 20, peak << 20, &mut low, Timestamp(minute * 60_000)) >> 20;
            (std::mem::replace(&mut booked, next) != next).then_some((minute, next))
        };
        (0..).zip(peaks).filter_map(change).collect()
    }

    #[test]
    fn a_booking_rises_at_once_and_falls_after_ten_minutes() {
        assert_eq!(changes(2, [1, 40].into_iter().chain([1; 30])), [(1, 64), (12, 2)]);
        assert_eq!(changes(256, [1, 9].into_iter().chain([0; 30])), [(10, 12), (21, 2)]);
    }

    #[test]
    fn use_does_not_book_the_last_of_a_node() {
        for (booked, wanted, expected) in [(2, 48, 48), (2, 96, 64), (64, 96, 64), (64, 192, 192)] {
            assert_eq!(raised(booked, wanted, Some(Room { offered: 160, real: 64 })), expected, "{booked} {wanted}");
        }
    }

    #[test]
    fn steady_load_changes_no_booking() {
        assert_eq!(changes(2, [30, 47, 0, 0, 20].repeat(100)), [(0, 48)]);
    }
}
