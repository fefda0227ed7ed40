//! Delivers one batch. A refused request is split in halves, and a line is dropped only if a working collector keeps refusing it alone.
//!
//! The status does not tell whether the collector works: a wrong URL scheme causes 400 for every request, and a firewall may respond
//! with 403 to the text of a single line. A test record distinguishes these cases.

use std::ops::Range;

use http::StatusCode;
use tokio::time::{Instant, sleep};

use crate::{
    limits::{
        LOG_REFUSAL_PAUSE, LOG_REFUSAL_RETRIES, LOG_REFUSALS_TESTED_MAX, LOG_REFUSALS_UNTESTED_MAX, LOG_THROTTLED_MAX,
        LOG_THROTTLED_PARTS_MAX, OTLP_BACKOFF_MIN,
    },
    telemetry::otlp::client::ExportError,
};

/// Sends and counts the lines of one batch.
pub(super) trait BatchSender {
    async fn send(&mut self, part: Range<usize>) -> Result<(), ExportError>;

    /// Sends a record that any working collector accepts.
    async fn send_test_record(&mut self) -> Result<(), ExportError>;

    fn drop_lines(&mut self, lines: u64, reason: &ExportError);
}

/// The progress of a batch.
#[derive(Default)]
pub(super) struct Delivery {
    lines: usize,
    /// The next part is last.
    unsent: Vec<Range<usize>>,
    /// The lines that were refused alone in this round. They share the wait for the next round, and do not delay the other lines.
    refused: Vec<(usize, ExportError)>,
    round: u32,
    refusals_until_test: u32,
    overloaded_since: Option<Instant>,
}

impl Delivery {
    pub(super) fn new(lines: usize) -> Self {
        let unsent = Vec::from_iter((lines > 0).then_some(0..lines));
        Self { lines, unsent, refusals_until_test: LOG_REFUSALS_UNTESTED_MAX, ..Self::default() }
    }

    pub(super) fn lines(&self) -> usize {
        self.lines
    }

    /// Continues until every line is sent or dropped. After an error, the caller must wait before it resumes.
    pub(super) async fn resume(&mut self, sender: &mut impl BatchSender) -> Result<(), ExportError> {
        loop {
            while let Some(part) = self.unsent.pop() {
                let Err(error) = sender.send(part.clone()).await else {
                    self.refusals_until_test = self.refusals_until_test.max(LOG_REFUSALS_UNTESTED_MAX);
                    continue;
                };
                self.record_failure(part, error, Instant::now())?;
                sleep(LOG_REFUSAL_PAUSE).await;
                if self.refusals_until_test == 0 {
                    self.test_collector(sender).await?;
                }
            }
            if self.refused.is_empty() {
                return Ok(());
            }
            // The collector must work both before and after the retries, because an outage may end or begin in between.
            if matches!(self.round, 0 | LOG_REFUSAL_RETRIES) {
                self.test_collector(sender).await?;
            }
            if self.round == LOG_REFUSAL_RETRIES {
                self.refused.drain(..).for_each(|(_, reason)| sender.drop_lines(1, &reason));
                return Ok(());
            }
            self.start_round(self.round + 1);
            sleep(OTLP_BACKOFF_MIN).await;
        }
    }

    /// Decides how `part` is sent again. Returns `error` unless it is a refusal, which the lines of `part` may have caused.
    fn record_failure(&mut self, part: Range<usize>, error: ExportError, now: Instant) -> Result<(), ExportError> {
        let mut is_lasting = || now - *self.overloaded_since.get_or_insert(now) >= LOG_THROTTLED_MAX;
        let (is_refusal, may_split) = match error {
            // A request that exceeds the burst size of a rate limit never passes.
            ExportError::Status { status: StatusCode::TOO_MANY_REQUESTS, .. } => {
                (false, is_lasting() && part.len() > self.lines.div_ceil(LOG_THROTTLED_PARTS_MAX))
            }
            ExportError::Status { status, .. } if !error.is_temporary_status() && status != StatusCode::REQUEST_TIMEOUT => {
                let is_refusal = !status.is_server_error() || is_lasting();
                (is_refusal, is_refusal && part.len() > 1)
            }
            _ => (false, false),
        };
        self.refusals_until_test = self.refusals_until_test.saturating_sub(is_refusal.into());
        if may_split {
            let middle = part.start.midpoint(part.end);
            self.unsent.extend([middle..part.end, part.start..middle]);
        } else if is_refusal {
            self.refused.push((part.start, error));
            return Ok(());
        } else {
            self.unsent.push(part);
        }
        if is_refusal { Ok(()) } else { Err(error) }
    }

    async fn test_collector(&mut self, sender: &mut impl BatchSender) -> Result<(), ExportError> {
        let result = sender.send_test_record().await;
        if result.is_ok() {
            self.refusals_until_test = LOG_REFUSALS_TESTED_MAX;
        } else {
            // The refusals so far say nothing about the lines.
            self.refusals_until_test = 0;
            self.start_round(0);
        }
        result
    }

    fn start_round(&mut self, round: u32) {
        self.round = round;
        self.unsent.extend(self.refused.drain(..).rev().map(|(line, _)| line..line + 1));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINES: usize = 1_000;

    /// The status for a part after some seconds. The test record is an empty part.
    type Respond = Box<dyn Fn(&Range<usize>, u64) -> u16>;

    struct Collector {
        respond: Respond,
        started: Instant,
        requests: u32,
        received: Vec<usize>,
        dropped: u64,
    }

    impl BatchSender for Collector {
        async fn send(&mut self, part: Range<usize>) -> Result<(), ExportError> {
            self.requests += 1;
            assert!(self.requests < 10_000, "the delivery does not end");
            let status = StatusCode::from_u16((self.respond)(&part, self.started.elapsed().as_secs())).unwrap();
            if status != StatusCode::OK {
                return Err(ExportError::Status { status, retry_after: None, message: String::new() });
            }
            self.received.extend(part);
            Ok(())
        }

        async fn send_test_record(&mut self) -> Result<(), ExportError> {
            self.send(0..0).await
        }

        fn drop_lines(&mut self, lines: u64, _: &ExportError) {
            self.dropped += lines;
        }
    }

    /// Checks that all lines but `dropped` arrive exactly once, if the collector responds with `status` whenever it `fails`.
    async fn check(status: u16, fails: fn(&Range<usize>, u64) -> bool, dropped: Range<usize>, requests_max: u32) {
        let respond: Respond = Box::new(move |part, seconds| if fails(part, seconds) { status } else { 200 });
        let mut collector = Collector { respond, started: Instant::now(), requests: 0, received: Vec::new(), dropped: 0 };
        let (mut delivery, mut failures) = (Delivery::new(LINES), 0);
        while let Err(error) = delivery.resume(&mut collector).await {
            failures += 1;
            sleep(error.backoff(failures)).await;
        }
        collector.received.sort_unstable();
        assert_eq!(collector.dropped, dropped.len() as u64, "{status}");
        assert_eq!(collector.received, Vec::from_iter((0..LINES).filter(|line| !dropped.contains(line))), "{status}");
        assert!(collector.requests <= requests_max, "{status}: {} requests", collector.requests);
        assert!(u64::from(collector.requests) <= 60 * (collector.started.elapsed().as_secs() + 1), "{status}: the rate is limited");
    }

    #[tokio::test(start_paused = true)]
    async fn only_lines_that_are_refused_alone_are_dropped() {
        check(200, |_, _| false, 0..0, 1).await;
        check(413, |part, _| part.len() > 200, 0..0, 15).await;
        check(403, |part, _| part.contains(&333), 333..334, 25).await;
        check(403, |part, seconds| part.contains(&333) && seconds < 1, 0..0, 25).await;
        check(500, |part, _| part.contains(&333), 333..334, 45).await;
        check(400, |part, _| !part.is_empty() && part.start < 100, 0..100, 430).await;
        check(400, |part, _| !part.is_empty(), 0..LINES, 4_020).await;
    }

    #[tokio::test(start_paused = true)]
    async fn overload_drops_nothing() {
        check(500, |part, seconds| !part.is_empty() && seconds < 100, 0..0, 16).await;
        check(429, |part, _| part.len() > 200, 0..0, 35).await;
        for status in [408, 429, 502, 503, 504] {
            check(status, |part, seconds| !part.is_empty() && seconds < 600, 0..0, 70).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_collector_that_refuses_everything_loses_nothing_and_is_not_flooded() {
        for status in [301, 400, 401, 413, 500] {
            check(status, |_, seconds| seconds < 600, 0..0, 165).await;
        }
        // The outage begins during the retries of a line.
        check(401, |part, seconds| seconds < 600 && (part.contains(&333) || seconds >= 1), 0..0, 165).await;
    }
}
