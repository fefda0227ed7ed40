//! What the components of the drone tracker share: the data they exchange, and HTTP on WASI 0.3.

pub mod drone;
pub mod http;
pub mod store;

use wasip3::{
    clocks::{monotonic_clock, system_clock},
    random::random::get_random_u64,
};

/// Milliseconds since 1970.
pub fn now_ms() -> u64 {
    let now = system_clock::now();
    now.seconds.unsigned_abs() * 1_000 + u64::from(now.nanoseconds / 1_000_000)
}

pub async fn sleep_ms(millis: u64) {
    monotonic_clock::wait_for(millis * 1_000_000).await;
}

/// 128 random bits as 32 hexadecimal digits.
pub fn random_token() -> String {
    format!("{:016x}{:016x}", get_random_u64(), get_random_u64())
}

/// True for 1 to 64 letters, digits, `-` and `_`: text that is safe in a key and a URL.
pub fn is_id(text: &str) -> bool {
    (1..=64).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}
