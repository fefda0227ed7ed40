//! Offers a route ten times its rate limit, through all gateways. Must never wait for `Retry-After`.

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, bail};
use harness::http::Connection;

const FACTOR: u32 = 10;

/// For each gateway. Enough that a slow answer does not lower the offered rate.
const CONNECTIONS: u32 = 4;

/// A route whose `rateLimit` has `per_second` requests and the default `burst`.
pub struct Limited<'a> {
    pub host: &'a str,
    pub headers: &'a [(&'a str, &'a str)],
    pub per_second: u32,
}

/// Multiples of what the limit allows in the time of the run.
#[derive(Debug)]
pub struct Shares {
    pub offered: f64,
    /// Without one burst.
    pub admitted: f64,
}

impl Limited<'_> {
    /// # Errors
    /// An answer is neither 200 nor 429.
    pub fn overload(&self, gateways: &[String], duration: Duration) -> Result<Shares> {
        let clients = CONNECTIONS * gateways.len() as u32;
        let (begin, gap) = (Instant::now(), Duration::from_secs(1) / (self.per_second * FACTOR));
        let counts = thread::scope(|scope| {
            let start = |(number, gateway): (u32, &String)| {
                let gateway = gateway.clone();
                scope.spawn(move || self.send(&gateway, begin + gap * number, gap * clients, begin + duration))
            };
            let sending: Vec<_> = (0..clients).zip(gateways.iter().cycle()).map(start).collect();
            sending.into_iter().map(|client| client.join().expect("a client does not panic")).collect::<Result<Vec<_>>>()
        })?;
        let (offered, admitted) = counts.into_iter().fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1));
        let (burst, allowed) = (f64::from(self.per_second), f64::from(self.per_second) * duration.as_secs_f64());
        Ok(Shares { offered: f64::from(offered) / allowed, admitted: (f64::from(admitted) - burst) / allowed })
    }

    /// The requests of one connection, and how many of them were admitted.
    fn send(&self, gateway: &str, mut due: Instant, gap: Duration, end: Instant) -> Result<(u32, u32)> {
        let mut connection = Connection::open(gateway)?;
        let (mut offered, mut admitted) = (0, 0);
        while due.max(Instant::now()) < end {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            let answer = connection.get_with(self.host, "/", self.headers)?;
            match answer.status {
                200 => admitted += 1,
                429 => {}
                status => bail!("{} answers {status} through {gateway}: {}", self.host, answer.body),
            }
            if !answer.keeps_open {
                connection = Connection::open(gateway)?;
            }
            (offered, due) = (offered + 1, due + gap);
        }
        Ok((offered, admitted))
    }
}
