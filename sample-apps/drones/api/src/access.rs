//! Who may report: a drone with the fleet's key, or a browser with the token of a flight. The page never sees the key.

use std::sync::LazyLock;

use drones_shared::{
    http::{self, Failure, Incoming, Method, Response},
    is_id, now_ms, random_token,
};
use serde_json::json;

use crate::environment::variable;

const FLIGHT_DRONES: u32 = 20;
const FLIGHT_SECONDS: u32 = 600;

/// Flights need no login, so their number is limited for all visitors together.
const FLIGHTS_PER_MINUTE_MAX: u32 = 20;

static DRONE_KEY: LazyLock<String> = LazyLock::new(|| variable("DRONE_KEY").unwrap_or_default());

/// Issues a token that is valid for twenty new ids and ten minutes.
pub async fn create_flight() -> Result<Response, Failure> {
    let counter = format!("/flights/{}?add=1&ttl=2m", now_ms() / 60_000);
    if http::send(Method::Post, "users", &counter, &[], Vec::new()).await?.json::<u32>()? > FLIGHTS_PER_MINUTE_MAX {
        return Err(Failure::new(429, "too many flights have started in this minute"));
    }
    let token = random_token();
    let flight = format!("guest-{}", &random_token()[..8]);
    let ids: Vec<String> = (1..=FLIGHT_DRONES).map(|number| format!("{flight}-{number:02}")).collect();
    let target = format!("/flight/{token}?ttl={FLIGHT_SECONDS}s");
    http::send(Method::Put, "users", &target, &[], serde_json::to_vec(&ids)?).await?.success()?;
    Ok(http::json(201, &json!({"token": token, "ids": ids, "seconds": FLIGHT_SECONDS})))
}

/// Succeeds if the bearer of the request may report for the drone `id`.
pub async fn authorize(request: &Incoming, id: &str) -> Result<(), Failure> {
    let unknown = || Failure::new(401, "send `Authorization: Bearer` with the drone key or the token of a flight");
    let bearer = request.header("authorization").and_then(|value| value.strip_prefix("Bearer ")).ok_or_else(unknown)?;
    if is_drone_key(bearer) {
        return Ok(());
    }
    if !is_id(bearer) {
        return Err(unknown());
    }
    let flight = http::get("users", &format!("/flight/{bearer}")).await?;
    if flight.status == 404 {
        return Err(unknown());
    }
    match flight.json::<Vec<String>>()?.iter().any(|allowed| allowed == id) {
        true => Ok(()),
        false => Err(Failure::new(403, "this drone is not part of the flight")),
    }
}

/// Compares all bytes, so that the time does not reveal how many were right.
fn is_drone_key(bearer: &str) -> bool {
    let difference = bearer.bytes().zip(DRONE_KEY.bytes()).fold(0, |sum, (one, other)| sum | (one ^ other));
    !bearer.is_empty() && bearer.len() == DRONE_KEY.len() && difference == 0
}
