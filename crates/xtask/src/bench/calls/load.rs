//! The load of `bench calls`, and the CPU time that is charged for it. Must never depend on the program that answers.

use std::time::Instant;

use anyhow::{Result, ensure};
use harness::processes;

use crate::bench::wrk::{self, CONNECTIONS, Exchange};

/// What `hello` answers.
pub const HELLO: &str = "Hello from Shoal! You asked for /\n";

/// Reads and writes use this many keys in turn.
pub const KEYS: u32 = 256;

/// Of a value and of a message.
pub const VALUE_BYTES: usize = 256;

const WARM_UP_SECONDS: u64 = 1;

/// One row in one round.
#[derive(Debug, Clone, Copy)]
pub struct Sample {
    /// CPU time per request, of all processes.
    pub micros: f64,
    /// The part of the node that the client asks.
    pub asked_micros: f64,
    pub per_second: f64,
}

pub fn value() -> String {
    ('a'..='z').cycle().take(VALUE_BYTES).collect()
}

/// Measures `load` for `seconds` after a warm-up, which may end before its first answer.
pub fn after_warm_up(seconds: u64, load: impl Fn(u64) -> Result<Sample>) -> Result<Sample> {
    load(WARM_UP_SECONDS)?;
    let sample = load(seconds)?;
    ensure!(sample.per_second > 0.0, "no request was answered in {seconds} s");
    Ok(sample)
}

/// Divides the time that `roots` and their descendants use during `load` by the requests that it returns. The client asks the first.
pub fn charge(roots: &[u32], load: impl FnOnce() -> Result<f64>) -> Result<Sample> {
    let clocks = || roots.iter().map(|root| processes::cpu_micros(*root)).collect::<Result<Vec<f64>>>();
    let (before, start) = (clocks()?, Instant::now());
    let requests = load()?;
    let per_second = requests / start.elapsed().as_secs_f64();
    let each: Vec<f64> = clocks()?.iter().zip(before).map(|(after, before)| (after - before) / requests).collect();
    Ok(Sample { micros: each.iter().sum(), asked_micros: each[0], per_second })
}

/// The number of answers, all of which were right.
pub fn send(address: &str, exchange: &Exchange<'_>, seconds: u64) -> Result<f64> {
    Ok(wrk::load_checked(address, exchange, CONNECTIONS, seconds)?.requests)
}

/// Measures `GET path`, whose answer is all there is to check.
pub fn get(roots: &[u32], address: &str, host: &str, path: &str, answer: &str, seconds: u64) -> Result<Sample> {
    let exchange = Exchange { host, method: "GET", path, paths: KEYS, body: "", answer };
    after_warm_up(seconds, |seconds| charge(roots, || send(address, &exchange, seconds)))
}
