//! Another region, as this node finds it: how far it is, and whether it can be reached.

use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::Duration,
};

/// Shared by the endpoints of all components there. Until it is measured it counts as reachable, and as the farthest.
#[derive(Debug)]
pub(crate) struct FarRegion {
    pub(crate) name: String,
    round_trip_micros: AtomicU64,
    is_cut_off: AtomicBool,
}

impl FarRegion {
    pub(crate) fn new(name: String) -> Self {
        Self { name, round_trip_micros: AtomicU64::new(u64::MAX), is_cut_off: AtomicBool::new(false) }
    }

    /// None if no node there answers. Returns whether that has changed.
    pub(crate) fn set_round_trip(&self, round_trip: Option<Duration>) -> bool {
        if let Some(time) = round_trip {
            self.round_trip_micros.store(u64::try_from(time.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
        }
        self.is_cut_off.swap(round_trip.is_none(), Ordering::Relaxed) != round_trip.is_none()
    }

    pub(crate) fn round_trip_micros(&self) -> u64 {
        self.round_trip_micros.load(Ordering::Relaxed)
    }

    pub(crate) fn is_cut_off(&self) -> bool {
        self.is_cut_off.load(Ordering::Relaxed)
    }
}
