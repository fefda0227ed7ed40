//! The memory of the node with real guests: they wait for it, and are ended for a booking.

use std::{sync::Arc, time::Duration};

use model::app::{Reuse, ReuseMode};
use runtime::{ComponentMetrics, Program, ProgramConfig, SandboxError};

use crate::support::{TestRuntime, config, fetch};

const MIB: u64 = 1 << 20;

const KINDS: [(&str, ReuseMode); 4] = [
    ("hostile", ReuseMode::Fresh),
    ("hostile", ReuseMode::Serial),
    ("hostile-p3", ReuseMode::Fresh),
    ("hostile-p3", ReuseMode::Concurrent),
];

fn program(bench: &TestRuntime, (guest, mode): (&str, ReuseMode), booked: u64) -> (Arc<Program>, Arc<ComponentMetrics>) {
    let metrics = Arc::<ComponentMetrics>::default();
    metrics.set_booked(booked, (booked > 0).then_some(booked));
    let (reuse, timeout) = (Some(Reuse { mode: Some(mode), ..Reuse::default() }), Duration::from_secs(600));
    let config = ProgramConfig { metrics: Arc::clone(&metrics), reuse, timeout, memory_bytes: 16 * MIB, ..config() };
    (bench.sample_with(guest, config), metrics)
}

#[tokio::test(start_paused = true)]
async fn a_guest_waits_for_its_booking_while_a_borrower_is_ended() {
    for kind in KINDS {
        let bench = TestRuntime::new();
        bench.runtime.set_memory_capacity(8 * MIB);
        let ((borrower, _), (owner, _)) = (program(&bench, kind, 0), program(&bench, kind, 16 * MIB));
        let fills_its_booking = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            fetch(&owner, "/memory").await
        };
        let makes_room = async { fetch(&borrower, "/sleep").await.inspect_err(|_| bench.runtime.set_memory_capacity(32 * MIB)) };
        let (borrowed, booked) = tokio::join!(makes_room, fills_its_booking);
        assert_eq!(borrowed, Err(SandboxError::NodeMemory { has_begun: true }), "{kind:?}");
        assert!(matches!(booked, Err(SandboxError::Memory { .. })), "{kind:?} ends only at its own limit: {booked:?}");
        assert_eq!(
            (bench.live_sandboxes_after_shutdown().await, bench.runtime.memory().held_bytes, bench.runtime.memory().ended),
            (0, 0, 1)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_request_that_did_not_fit_the_next_is_refused_before_it_starts() {
    for kind in KINDS {
        let bench = TestRuntime::new();
        bench.runtime.set_memory_capacity(8 * MIB);
        let (borrower, metrics) = program(&bench, kind, 0);
        for has_begun in [true, false] {
            assert_eq!(fetch(&borrower, "/memory").await, Err(SandboxError::NodeMemory { has_begun }), "{kind:?}");
        }
        assert_eq!((metrics.read().instantiations, metrics.read().traps), (1, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_sandbox_gives_way_unless_it_is_booked() {
    for (booked, gives_way) in [(0, true), (16 * MIB, false)] {
        let bench = TestRuntime::new();
        bench.runtime.set_memory_capacity(20 * MIB);
        let ((idle, metrics), (other, _)) =
            (program(&bench, ("slow", ReuseMode::Serial), booked), program(&bench, ("slow", ReuseMode::Fresh), 0));
        fetch(&idle, "/?ms=0&mib=10").await.unwrap();
        assert_eq!((fetch(&other, "/?ms=0&mib=10").await.is_ok(), metrics.read().recycled == 1), (gives_way, gives_way));
    }
}

#[tokio::test(start_paused = true)]
async fn a_measured_booking_protects_one_idle_sandbox() {
    let bench = TestRuntime::new();
    bench.runtime.set_memory_capacity(32 * MIB);
    let ((idle, metrics), (other, _)) = (program(&bench, ("slow", ReuseMode::Serial), 0), program(&bench, ("slow", ReuseMode::Fresh), 0));
    metrics.set_booked(32 * MIB, None);
    tokio::try_join!(fetch(&idle, "/?ms=100&mib=10"), fetch(&idle, "/?ms=100&mib=10")).unwrap();
    for (capacity, is_served) in [(32, true), (20, false)] {
        bench.runtime.set_memory_capacity(capacity * MIB);
        assert_eq!((fetch(&other, "/?ms=0&mib=10").await.is_ok(), metrics.read().recycled), (is_served, 1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_booking_that_has_grown_beyond_its_guarantee_protects_only_the_guarantee() {
    for (guaranteed, gives_way) in [(4 * MIB, true), (24 * MIB, false)] {
        let bench = TestRuntime::new();
        bench.runtime.set_memory_capacity(32 * MIB);
        let ((idle, metrics), (other, _)) =
            (program(&bench, ("slow", ReuseMode::Serial), 0), program(&bench, ("slow", ReuseMode::Fresh), 0));
        metrics.set_booked(32 * MIB, Some(guaranteed));
        tokio::try_join!(fetch(&idle, "/?ms=100&mib=10"), fetch(&idle, "/?ms=100&mib=10")).unwrap();
        assert_eq!((fetch(&other, "/?ms=0&mib=10").await.is_ok(), metrics.read().recycled), (gives_way, u64::from(gives_way)));
    }
}
