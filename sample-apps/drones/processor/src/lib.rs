//! The consumer of the topic `positions`: keeps each drone's record, its track and its alerts.
//!
//! Messages come at least once, in any order, and to several instances at the same time. So the record remembers which reports it contains and
//! changes by compare-and-swap, and a track point is written before the record. An alert follows the record, so a crash can lose it.

mod merge;

use drones_shared::{
    drone::{Drone, Report},
    http::{self, ErrorCode, Failure, Incoming, Method, Request, Response},
    now_ms, sleep_ms,
};
use serde_json::json;
use wasip3::random::random::get_random_u64;

/// Attempts of the compare-and-swap. After them the queue delivers the message again.
const ATTEMPTS_MAX: u64 = 12;

/// A track has every tenth report.
const TRACK_INTERVAL: u64 = 10;

struct Processor;

wasip3::http::service::export!(Processor);

impl wasip3::exports::http::handler::Guest for Processor {
    async fn handle(request: Request) -> Result<Response, ErrorCode> {
        Ok(process(request).await.map_or_else(Failure::into_response, |()| http::no_content(&[])))
    }
}

async fn process(request: Request) -> Result<(), Failure> {
    // No retry can repair such a message: 422 moves it to the dead-letter topic.
    let report = Report::parse(&Incoming::read(request).await?.body).map_err(|message| Failure::new(422, message))?;
    if report.seq % TRACK_INTERVAL == 1 {
        let point = json!({"seq": report.seq, "time": report.time, "lat": report.lat, "lon": report.lon});
        put_unless_full("tracks", &format!("/track/{}/{:016}", report.id, report.seq), &point).await?;
    }
    for attempt in 0..ATTEMPTS_MAX {
        if try_update(&report).await? {
            return Ok(());
        }
        sleep_ms(get_random_u64() % (4 << attempt.min(6))).await;
    }
    Err(Failure::new(503, "other reports of this drone were stored first in every attempt"))
}

/// False if another instance changed the record between the read and the write.
async fn try_update(report: &Report) -> Result<bool, Failure> {
    let key = format!("/latest/{}", report.id);
    let stored = http::get("fleet", &key).await?;
    let etag = stored.etag.clone();
    let previous: Option<Drone> = if stored.status == 404 { None } else { Some(stored.json()?) };
    let condition = if previous.is_some() { ("if-match", etag.as_str()) } else { ("if-none-match", "*") };
    let Some(drone) = merge::merge(previous.as_ref(), report, now_ms()) else { return Ok(true) };
    let written = http::send(Method::Put, "fleet", &key, &[condition], serde_json::to_vec(&drone)?).await?;
    if written.status == 412 {
        return Ok(false);
    }
    written.success()?;
    // Several reports may see the same earlier record, and only the one that has replaced it begins a condition.
    for kind in merge::alerts(previous.as_ref(), report) {
        let alert = json!({"id": report.id, "name": report.name, "kind": kind, "time": report.time});
        put_unless_full("fleet", &format!("/alert/{}-{}-{kind}?ttl=2m", report.time, report.id), &alert).await?;
    }
    Ok(true)
}

/// A full bucket costs a track point or an alert, but does not hold up the positions.
async fn put_unless_full(link: &str, target: &str, value: &serde_json::Value) -> Result<(), Failure> {
    let written = http::send(Method::Put, link, target, &[], value.to_string().into_bytes()).await?;
    if written.status == 507 { Ok(()) } else { written.success().map(drop) }
}
