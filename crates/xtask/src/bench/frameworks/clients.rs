//! Clients that record when each answer arrives, which wrk does not report, and clients that give up.

use std::{
    io::Write as _,
    net::TcpStream,
    thread,
    time::{Duration, Instant},
};

use anyhow::Result;
use harness::http;

const CLIENTS: usize = 8;

/// The period over which a momentary throughput is measured.
const WINDOW_SECONDS: f64 = 0.25;

/// Half of the time that `/report` takes.
const PATIENCE: Duration = Duration::from_millis(100);

const LEAVING_INTERVAL: Duration = Duration::from_millis(500);

/// The successful responses of a run.
pub struct Answers {
    /// Seconds since the start, in ascending order.
    arrivals: Vec<f64>,
    seconds: f64,
}

impl Answers {
    /// Each client sends its next request when it has the last response.
    pub fn collect(address: &str, host: &str, seconds: u64) -> Self {
        let (start, seconds) = (Instant::now(), seconds as f64);
        let ask = || {
            let mut arrivals = Vec::new();
            while start.elapsed().as_secs_f64() < seconds {
                if matches!(http::complete_status(address, host, "/"), Ok(200)) {
                    arrivals.push(start.elapsed().as_secs_f64());
                }
            }
            arrivals
        };
        let mut arrivals: Vec<f64> = thread::scope(|scope| {
            let clients: Vec<_> = (0..CLIENTS).map(|_| scope.spawn(ask)).collect();
            clients.into_iter().flat_map(|client| client.join().expect("a client does not panic")).collect()
        });
        arrivals.retain(|arrival| *arrival <= seconds);
        arrivals.sort_by(f64::total_cmp);
        Self { arrivals, seconds }
    }

    /// The same while other clients give up.
    pub fn collect_while_others_leave(address: &str, host: &str, seconds: u64) -> Result<Self> {
        thread::scope(|scope| {
            let load = scope.spawn(|| Self::collect(address, host, seconds));
            while !load.is_finished() {
                let mut stream = TcpStream::connect(address)?;
                stream.write_all(format!("GET /report HTTP/1.1\r\nHost: {host}\r\n\r\n").as_bytes())?;
                thread::sleep(PATIENCE);
                drop(stream);
                thread::sleep(LEAVING_INTERVAL - PATIENCE);
            }
            Ok(load.join().expect("a client does not panic"))
        })
    }

    pub fn per_second(&self) -> f64 {
        self.arrivals.len() as f64 / self.seconds
    }

    /// The end of the first window with this throughput; infinite if there is none.
    pub fn seconds_until(&self, per_second: f64) -> f64 {
        let count = ((per_second * WINDOW_SECONDS).ceil() as usize).max(1);
        self.arrivals.windows(count).find(|run| run[count - 1] - run[0] <= WINDOW_SECONDS).map_or(f64::INFINITY, |run| run[count - 1])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scattered_answers_do_not_reach_a_throughput() {
        let answers = Answers { arrivals: vec![1.0, 2.0, 3.0, 3.1, 3.2, 3.3], seconds: 4.0 };
        assert_eq!([12.0, 16.0].map(|rate| answers.seconds_until(rate)), [3.2, f64::INFINITY]);
    }
}
