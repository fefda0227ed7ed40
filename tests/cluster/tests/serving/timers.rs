//! Overdue timers fire before a request starts. The tests of JavaScript and Go call this with their parity programs; the
//! check for Python is in tests/parity/python/compare.py.

use std::time::Duration;

use cluster_tests::{node::Node, raw};
use tokio::time::{Instant, sleep_until};

/// A request may reach the other sandbox of the program, or a new sandbox.
const ATTEMPTS_MAX: usize = 5;

/// `/expiring` returns the state of its sandbox's code, then issues a code that a timer expires after `lifetime`. The
/// sandbox must rest during that time, so there is no event to wait for. `meanwhile` uses the time for other checks.
pub async fn check_overdue_timer(node: &Node, host: &str, lifetime: Duration, meanwhile: impl FnOnce()) {
    let path = format!("/expiring?ms={}", lifetime.as_millis());
    let state = async || raw::get(&node.http, host, &path).await.unwrap().body;
    assert_eq!(state().await, "none");
    let mut issued_at = Instant::now();
    meanwhile();
    for _ in 0..ATTEMPTS_MAX {
        sleep_until(issued_at + lifetime).await;
        let found = state().await;
        if found != "none" {
            assert_eq!(found, "expired", "the request started before an overdue timer");
            return;
        }
        issued_at = Instant::now();
    }
    panic!("no sandbox got a second request");
}
