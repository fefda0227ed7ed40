//! The REST API: checks the reports of drones and publishes them to the queue, and reads what the processor has stored.

mod access;
mod environment;

use std::sync::LazyLock;

use drones_shared::{
    drone::Report,
    http::{self, ErrorCode, Failure, Incoming, JSON, Method, Request, Response},
    is_id,
    store::{self, Page},
};
use serde_json::{Value, json};

/// Items of one response.
const PAGE_ITEMS: usize = 500;

static TOPIC: LazyLock<String> = LazyLock::new(|| environment::variable("TOPIC").unwrap_or_else(|| "positions".to_owned()));

struct Api;

wasip3::http::service::export!(Api);

impl wasip3::exports::http::handler::Guest for Api {
    async fn handle(request: Request) -> Result<Response, ErrorCode> {
        Ok(route(request).await.unwrap_or_else(Failure::into_response))
    }
}

async fn route(request: Request) -> Result<Response, Failure> {
    let request = Incoming::read(request).await?;
    let segments: Vec<&str> = request.path.split('/').skip(1).collect();
    match (&request.method, segments.as_slice()) {
        (Method::Post, ["v1", "positions"]) => publish(&request).await,
        (Method::Post, ["v1", "flights"]) => access::create_flight().await,
        (Method::Get, ["v1", "drones"]) => {
            list(&request, "fleet", &format!("latest/{}", request.parameter("prefix").unwrap_or_default())).await
        }
        (Method::Get, ["v1", "drones", id, "track"]) if is_id(id) => list(&request, "tracks", &format!("track/{id}/")).await,
        (Method::Get, ["v1", "reports"]) => list(&request, "reports", "report/").await,
        _ => Err(Failure::not_found()),
    }
}

/// Answers 202 only when the queue has the report on a majority of the servers.
async fn publish(request: &Incoming) -> Result<Response, Failure> {
    let report = Report::parse(&request.body).map_err(|message| Failure::new(400, message))?;
    access::authorize(request, &report.id).await?;
    let key = request.header("idempotency-key").map_or_else(|| report.seq.to_string(), str::to_owned);
    if !is_id(&key) {
        return Err(Failure::new(400, "`Idempotency-Key` has 1 to 64 letters, digits, `-` and `_`"));
    }
    // With the id in front, one drone cannot suppress the reports of another.
    let key = format!("{}.{key}", report.id);
    let (target, headers) = (format!("/{}", *TOPIC), [JSON, ("idempotency-key", &key)]);
    let reply = http::send(Method::Post, "telemetry", &target, &headers, serde_json::to_vec(&report)?).await?;
    // Unlike an outage of the queue, this is a fault of the app.
    if matches!(reply.status, 403 | 404) {
        eprintln!("cannot publish to the topic `{}`: the queue answered {}", *TOPIC, reply.status);
        return Err(Failure::new(500, "the report was not published"));
    }
    Ok(http::respond(202, &[JSON], reply.success()?.body))
}

/// One page of the values below `prefix`. The client continues with `?cursor=`.
async fn list(request: &Incoming, link: &str, prefix: &str) -> Result<Response, Failure> {
    let cursor = request.parameter("cursor").unwrap_or_default();
    if prefix.len().max(cursor.len()) > 100 {
        return Err(Failure::new(400, "`prefix` or `cursor` is longer than an id"));
    }
    let target = format!("/?values=true&limit={PAGE_ITEMS}&prefix={}&cursor={}", store::encode(prefix), store::encode(cursor));
    let page: Page = http::get(link, &target).await?.json()?;
    let items: Vec<Value> = page.items.iter().filter_map(|item| serde_json::from_str(item.value.as_ref()?).ok()).collect();
    Ok(http::json(200, &json!({"items": items, "cursor": page.cursor})))
}
