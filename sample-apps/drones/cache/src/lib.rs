//! The last positions in memory. However many pages are open, an instance asks the store ten times a second at most, and only for changes.
//!
//! `GET /?since=REVISION` answers with a frame: what changed after that revision. Revisions are those of the store, so any instance can continue
//! where another one ended.

mod snapshot;

use std::cell::{Cell, RefCell};

use drones_shared::{
    http::{self, ErrorCode, Failure, Incoming, Request, Response},
    now_ms,
    store::{self, Page},
};
use serde_json::Value;
use snapshot::{Positions, Snapshot};
use wasip3::{clocks::monotonic_clock, spawn_local};

const POSITIONS_MAX_AGE_MS: u64 = 100;
const STATISTICS_MAX_AGE_MS: u64 = 500;

/// A refresh that has not ended after this time was cancelled with its request.
const REFRESH_TIMEOUT_MS: u64 = 6_000;

/// A page with as many changes may be followed by another.
const PAGE_ITEMS: usize = 1_000;

/// Pages of changes in one refresh, so that a frame is sent also while the store changes faster than it is read.
const PAGES_MAX: usize = 8;

thread_local! {
    static SNAPSHOT: RefCell<Snapshot> = RefCell::default();
    static POSITIONS_DUE: Cell<u64> = const { Cell::new(0) };
    static STATISTICS_DUE: Cell<u64> = const { Cell::new(0) };
}

struct Cache;

wasip3::http::service::export!(Cache);

impl wasip3::exports::http::handler::Guest for Cache {
    async fn handle(request: Request) -> Result<Response, ErrorCode> {
        Ok(frame(request).await.unwrap_or_else(Failure::into_response))
    }
}

async fn frame(request: Request) -> Result<Response, Failure> {
    let since = Incoming::read(request).await?.parameter("since").and_then(|text| text.parse().ok()).unwrap_or(0);
    spawn_local(refresh(&STATISTICS_DUE, STATISTICS_MAX_AGE_MS, read_statistics()));
    refresh(&POSITIONS_DUE, POSITIONS_MAX_AGE_MS, read_changes()).await;
    let (revision, frame) = SNAPSHOT.with_borrow(|snapshot| snapshot.frame(since, now_ms()));
    Ok(http::respond(200, &[http::JSON, ("etag", &format!("\"{revision}\""))], frame.to_string().into_bytes()))
}

/// Runs `read` if it is due and no other request is running it. After a failure the old values are served.
async fn refresh(due: &'static std::thread::LocalKey<Cell<u64>>, max_age_ms: u64, read: impl Future<Output = Result<(), Failure>>) {
    let clock_ms = || monotonic_clock::now() / 1_000_000;
    if clock_ms() >= due.get() {
        due.set(clock_ms() + REFRESH_TIMEOUT_MS);
        if let Err(failure) = read.await {
            eprintln!("refresh failed: {}", failure.message);
        }
        due.set(clock_ms() + max_age_ms);
    }
}

async fn read_changes() -> Result<(), Failure> {
    for _ in 0..PAGES_MAX {
        let Some(since) = SNAPSHOT.with_borrow(|snapshot| snapshot.positions.revision) else { return read_all().await };
        let started_at = now_ms();
        let reply = http::get("fleet", &format!("/?values=true&limit={PAGE_ITEMS}&since={since}")).await?;
        if reply.status == 410 {
            return read_all().await;
        }
        let page: Page = reply.json()?;
        let is_last = page.items.len() < PAGE_ITEMS;
        SNAPSHOT.with_borrow_mut(|snapshot| snapshot.positions.apply(page, is_last.then_some(started_at)));
        if is_last {
            break;
        }
    }
    Ok(())
}

/// Lists the bucket. Changes continue from the revision of the first page, so none between the pages is missed.
async fn read_all() -> Result<(), Failure> {
    let mut positions = Positions::default();
    let mut cursor = Some(String::new());
    let mut first_revision = None;
    let started_at = now_ms();
    while let Some(after) = cursor {
        let mut page: Page = http::get("fleet", &format!("/?values=true&cursor={}", store::encode(&after))).await?.json()?;
        cursor = page.cursor.take();
        page.revision = *first_revision.get_or_insert(page.revision);
        positions.apply(page, Some(started_at));
    }
    SNAPSHOT.with_borrow_mut(|snapshot| snapshot.positions = positions);
    Ok(())
}

async fn read_statistics() -> Result<(), Failure> {
    let started_at = now_ms();
    let topic: Value = http::get("telemetry", "/positions").await?.json()?;
    SNAPSHOT.with_borrow_mut(|snapshot| snapshot.record_topic(&topic, started_at, now_ms()));
    let dead: Value = http::get("telemetry", "/dead").await?.json()?;
    SNAPSHOT.with_borrow_mut(|snapshot| snapshot.dead_letters = dead["messages"].as_u64());
    let mut app: Value = http::get("shoal", "/app").await?.json()?;
    SNAPSHOT.with_borrow_mut(|snapshot| snapshot.components = app["components"].take());
    Ok(())
}
