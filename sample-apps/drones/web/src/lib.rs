//! The front end: the page, its stream of server-sent events, and the drone that a visitor follows.

use drones_shared::{
    http::{self, ErrorCode, Failure, Incoming, Method, Request, Response},
    is_id, now_ms, random_token, sleep_ms,
};
use serde_json::{Value, json};
use wasip3::wit_bindgen::StreamWriter;

const FRAME_INTERVAL_MS: u64 = 200;

/// A stream without a current frame for this time ends. This node may be cut off, and the client's next stream may reach another one.
const STALE_STREAM_MS: u64 = 2_000;

/// The browser enforces that the page asks no other host and runs no inline script.
const POLICY: (&str, &str) = ("content-security-policy", "default-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'");

const SCRIPT: &str = "text/javascript; charset=utf-8";

/// Path, content type and content.
const ASSETS: [(&str, &str, &[u8]); 7] = [
    ("/", "text/html; charset=utf-8", include_bytes!("../assets/index.html")),
    ("/style.css", "text/css; charset=utf-8", include_bytes!("../assets/style.css")),
    ("/page.js", SCRIPT, include_bytes!("../assets/page.js")),
    ("/map.js", SCRIPT, include_bytes!("../assets/map.js")),
    ("/flight.js", SCRIPT, include_bytes!("../assets/flight.js")),
    ("/cities.json", "application/json", include_bytes!("../assets/cities.json")),
    ("/icon.svg", "image/svg+xml", include_bytes!("../assets/icon.svg")),
];

/// Empty if the build could not generate it.
const MAP: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/europe.path.gz"));

struct Web;

wasip3::http::service::export!(Web);

impl wasip3::exports::http::handler::Guest for Web {
    async fn handle(request: Request) -> Result<Response, ErrorCode> {
        Ok(route(request).await.unwrap_or_else(Failure::into_response))
    }
}

async fn route(request: Request) -> Result<Response, Failure> {
    let request = Incoming::read(request).await?;
    match (&request.method, request.path.as_str()) {
        (Method::Get, "/events") => Ok(http::stream(200, &[("content-type", "text/event-stream"), ("cache-control", "no-store")], events)),
        (Method::Get, "/me") => read_visitor(&request).await,
        (Method::Put, "/me") => write_visitor(&request).await,
        (Method::Get | Method::Head, "/europe.path") if MAP.is_empty() => Ok(http::no_content(&[])),
        (Method::Get | Method::Head, "/europe.path") => {
            let headers = [("content-type", "text/plain"), ("content-encoding", "gzip"), ("cache-control", "max-age=3600")];
            Ok(http::respond(200, &headers, MAP.to_vec()))
        }
        (Method::Get | Method::Head, path) => {
            let (_, kind, content) = ASSETS.iter().find(|(known, ..)| *known == path).ok_or_else(Failure::not_found)?;
            Ok(http::respond(200, &[("content-type", kind), ("cache-control", "no-cache"), POLICY], content.to_vec()))
        }
        _ => Err(Failure::not_found()),
    }
}

/// Sends frames of the cache until the client disconnects. The first has all drones, the others have the changes.
async fn events(mut client: StreamWriter<u8>) {
    let mut since = 0;
    let mut current_at = now_ms();
    loop {
        let event = match http::get("cache", &format!("/?since={since}")).await {
            // A body that broke off with the cache's machine must not count as delivered.
            Ok(frame)
                if frame.status == 200
                    && let Ok(fields) = serde_json::from_slice::<Value>(&frame.body) =>
            {
                if fields["stale"] == false {
                    current_at = now_ms();
                }
                since = frame.etag.trim_matches('"').parse().unwrap_or(0);
                [b"data: ", frame.body.as_slice(), b"\n\n"].concat()
            }
            // A comment, because only a write shows that the client has gone.
            _ => b": waiting for the cache\n\n".to_vec(),
        };
        let is_stale = now_ms() > current_at + STALE_STREAM_MS;
        if !client.write_all(event).await.is_empty() || is_stale {
            return;
        }
        sleep_ms(FRAME_INTERVAL_MS).await;
    }
}

async fn read_visitor(request: &Incoming) -> Result<Response, Failure> {
    let Some(visitor) = visitor(request) else { return Ok(http::json(200, &json!({"follow": null}))) };
    let stored = http::get("users", &format!("/visitor/{visitor}")).await?;
    Ok(http::json(200, &if stored.status == 404 { json!({"follow": null}) } else { stored.json()? }))
}

async fn write_visitor(request: &Incoming) -> Result<Response, Failure> {
    let body: Value = serde_json::from_slice(&request.body).unwrap_or_default();
    let follow = body.get("follow").filter(|follow| follow.is_null() || follow.as_str().is_some_and(is_id));
    let follow = follow.ok_or_else(|| Failure::new(400, "send {\"follow\": ID} or {\"follow\": null}"))?;
    let visitor = visitor(request).map_or_else(random_token, str::to_owned);
    let value = json!({"follow": follow}).to_string().into_bytes();
    http::send(Method::Put, "users", &format!("/visitor/{visitor}?ttl=24h"), &[], value).await?.success()?;
    Ok(http::no_content(&[("set-cookie", &format!("visitor={visitor}; Path=/me; Max-Age=86400; HttpOnly; SameSite=Strict"))]))
}

fn visitor(request: &Incoming) -> Option<&str> {
    request.header("cookie")?.split(';').find_map(|cookie| cookie.trim().strip_prefix("visitor=")).filter(|id| is_id(id))
}
