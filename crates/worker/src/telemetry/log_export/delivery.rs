//! Takes one batch through one stage. A fresh batch is sent whole, the search splits refused parts down to single lines, and the
//! retry drops the lines that a working collector refuses alone for the second time.
//!
//! The status does not tell whether the collector works: a wrong URL scheme causes 400 for every request, and a firewall may respond
//! with 403 to the text of a single line. A test record distinguishes these cases.

use std::{ops::Range, time::Duration};

use http::StatusCode;
use logs::{ExportStage, RefusedParts};
use tokio::time::{Instant, sleep};

use crate::{
    limits::{
        LOG_REFUSAL_PARTS_MAX, LOG_REFUSAL_PAUSE, LOG_REFUSALS_TESTED_MAX, LOG_REFUSALS_UNTESTED_MAX, LOG_THROTTLED_MAX,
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

/// The progress of the current batch of a stage.
pub(super) struct Delivery {
    stage: ExportStage,
    lines: usize,
    /// The next part is last.
    unsent: Vec<Range<usize>>,
    /// The refused parts that this stage does not split.
    refused: Vec<(Range<usize>, ExportError)>,
    throttled_since: Option<Instant>,
    /// Carries over to the next batch.
    refusals_until_test: u32,
}

impl Delivery {
    pub(super) fn new(stage: ExportStage) -> Self {
        Self { stage, lines: 0, unsent: Vec::new(), refused: Vec::new(), throttled_since: None, refusals_until_test: 0 }
    }

    /// Begins a batch with `lines` readable lines, of which the previous stage has left `refused`.
    pub(super) fn start(&mut self, lines: usize, refused: Option<&RefusedParts>) {
        let unsent = match refused {
            // The file may have been damaged since the previous stage.
            Some(refused) => refused.parts.iter().rev().cloned().flat_map(split).filter(|part| part.end <= lines).collect(),
            None => Vec::from_iter((lines > 0).then_some(0..lines)),
        };
        *self = Self { lines, unsent, refusals_until_test: self.refusals_until_test, ..Self::new(self.stage) };
    }

    /// Returns what remains for the next stage. After an error, the caller must wait before it resumes.
    pub(super) async fn resume(&mut self, sender: &mut impl BatchSender) -> Result<Option<RefusedParts>, ExportError> {
        while let Some(part) = self.unsent.pop() {
            match sender.send(part.clone()).await {
                Ok(()) => self.refusals_until_test = self.refusals_until_test.max(LOG_REFUSALS_UNTESTED_MAX),
                Err(error) if is_refusal(&error) => self.record_refusal(part, error, sender).await?,
                Err(error) => {
                    self.record_outage(part, &error);
                    return Err(error);
                }
            }
        }
        if self.refused.is_empty() {
            return Ok(None);
        }
        if self.stage != ExportStage::Fresh {
            self.test_collector(sender).await?;
        }
        let delay = match self.stage {
            ExportStage::Fresh => Duration::ZERO,
            ExportStage::Search if self.refused.iter().any(|(_, error)| may_be_overload(error)) => LOG_THROTTLED_MAX,
            ExportStage::Search => OTLP_BACKOFF_MIN,
            ExportStage::Retry => {
                self.refused.drain(..).for_each(|(_, reason)| sender.drop_lines(1, &reason));
                return Ok(None);
            }
        };
        let parts = self.refused.drain(..).map(|(part, _)| part).collect();
        Ok(Some(RefusedParts { parts, retry_at: (Instant::now() + delay).into_std() }))
    }

    async fn record_refusal(&mut self, part: Range<usize>, error: ExportError, sender: &mut impl BatchSender) -> Result<(), ExportError> {
        if self.refusals_until_test == 0 {
            self.test_collector(sender).await.inspect_err(|_| self.unsent.push(part.clone()))?;
        }
        self.refusals_until_test -= 1;
        if self.stage != ExportStage::Fresh {
            sleep(if may_be_overload(&error) { OTLP_BACKOFF_MIN } else { LOG_REFUSAL_PAUSE }).await;
        }
        if self.stage == ExportStage::Search && part.len() > 1 {
            self.unsent.extend(split(part));
        } else {
            self.refused.push((part, error));
        }
        Ok(())
    }

    fn record_outage(&mut self, part: Range<usize>, error: &ExportError) {
        // A request that exceeds the burst size of a rate limit never passes.
        if matches!(error, ExportError::Status { status: StatusCode::TOO_MANY_REQUESTS, .. })
            && self.throttled_since.get_or_insert_with(Instant::now).elapsed() >= LOG_THROTTLED_MAX
            && part.len() > self.lines.div_ceil(LOG_THROTTLED_PARTS_MAX)
        {
            let middle = part.start.midpoint(part.end);
            self.unsent.extend([middle..part.end, part.start..middle]);
        } else {
            self.unsent.push(part);
        }
    }

    async fn test_collector(&mut self, sender: &mut impl BatchSender) -> Result<(), ExportError> {
        let mut result = sender.send_test_record().await;
        // The refused request may have used up a rate limit, and would do so again if it were repeated first.
        let mut failures = 0;
        while let Err(error @ ExportError::Status { status: StatusCode::TOO_MANY_REQUESTS, .. }) = &result {
            failures += 1;
            sleep(error.backoff(failures)).await;
            result = sender.send_test_record().await;
        }
        if result.is_ok() {
            self.refusals_until_test = LOG_REFUSALS_TESTED_MAX;
        } else {
            // The refusals so far say nothing about the lines.
            self.refusals_until_test = 0;
            self.unsent.extend(self.refused.drain(..).rev().map(|(part, _)| part));
        }
        result
    }
}

/// Parts of 100 lines, 10 lines or a single line, in reverse order.
fn split(part: Range<usize>) -> impl Iterator<Item = Range<usize>> {
    let size = LOG_REFUSAL_PARTS_MAX.pow((part.len() - 1).max(1).ilog(LOG_REFUSAL_PARTS_MAX));
    part.clone().step_by(size).rev().map(move |start| start..part.end.min(start + size))
}

/// Whether the lines of the request may have caused `error`.
pub(super) fn is_refusal(error: &ExportError) -> bool {
    matches!(error, ExportError::Status { status, .. } if *status != StatusCode::REQUEST_TIMEOUT) && !error.is_temporary_status()
}

fn may_be_overload(refusal: &ExportError) -> bool {
    matches!(refusal, ExportError::Status { status, .. } if status.is_server_error())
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
        /// The number of requests by line.
        copies: Vec<u32>,
        /// The time at which each stage ended.
        ended: Vec<Duration>,
    }

    impl BatchSender for Collector {
        async fn send(&mut self, part: Range<usize>) -> Result<(), ExportError> {
            self.requests += 1;
            self.copies[part.clone()].iter_mut().for_each(|copies| *copies += 1);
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

    async fn deliver(respond: Respond) -> Collector {
        let mut collector = Collector {
            respond,
            started: Instant::now(),
            requests: 0,
            received: Vec::new(),
            dropped: 0,
            copies: vec![0; LINES],
            ended: Vec::new(),
        };
        let mut refused = None;
        for stage in ExportStage::ALL {
            let (mut delivery, mut failures) = (Delivery::new(stage), 0);
            delivery.start(LINES, refused.as_ref());
            refused = loop {
                failures += 1;
                match delivery.resume(&mut collector).await {
                    Ok(refused) => break refused,
                    Err(error) => sleep(error.backoff(failures)).await,
                }
            };
            collector.ended.push(collector.started.elapsed());
            let Some(refused) = &refused else { break };
            tokio::time::sleep_until(refused.retry_at.into()).await;
        }
        collector
    }

    /// Checks that all lines but `dropped` arrive exactly once, if the collector responds with `status` whenever it `fails`.
    async fn check(status: u16, fails: fn(&Range<usize>, u64) -> bool, dropped: Range<usize>, requests_max: u32) -> Collector {
        let mut collector = deliver(Box::new(move |part, seconds| if fails(part, seconds) { status } else { 200 })).await;
        collector.received.sort_unstable();
        assert_eq!(collector.dropped, dropped.len() as u64, "{status}");
        assert_eq!(collector.received, Vec::from_iter((0..LINES).filter(|line| !dropped.contains(line))), "{status}");
        assert!(collector.requests <= requests_max, "{status}: {} requests", collector.requests);
        assert!(u64::from(collector.requests) <= 60 * (collector.started.elapsed().as_secs() + 1), "{status}: the rate is limited");
        collector
    }

    #[tokio::test(start_paused = true)]
    async fn a_refused_line_delays_no_fresh_batch_and_its_neighbors_are_sent_at_most_four_times() {
        for status in [400, 403, 500] {
            let collector = check(status, |part, _| part.contains(&333), 333..334, 36).await;
            assert_eq!(collector.ended[0], Duration::ZERO);
            assert!(collector.ended[1] < Duration::from_secs(2));
            assert_eq!(collector.received.iter().map(|line| collector.copies[*line]).max(), Some(4));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_lines_that_are_refused_alone_are_dropped() {
        check(200, |_, _| false, 0..0, 1).await;
        check(413, |part, _| part.len() > 200, 0..0, 15).await;
        check(500, |part, seconds| part.contains(&333) && seconds < 100, 0..0, 36).await;
        check(400, |part, _| !part.is_empty() && part.start < 100, 0..100, 230).await;
        check(400, |part, _| !part.is_empty(), 0..LINES, 2_130).await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_limit_of_one_request_a_second_does_not_stop_the_search() {
        let last_second = std::cell::Cell::new(None);
        let respond = move |part: &Range<usize>, second| match part.contains(&333) {
            _ if last_second.replace(Some(second)) == Some(second) => 429,
            true => 400,
            false => 200,
        };
        let collector = deliver(Box::new(respond)).await;
        assert_eq!((collector.received.len(), collector.dropped), (LINES - 1, 1));
    }

    #[tokio::test(start_paused = true)]
    async fn overload_drops_nothing() {
        check(500, |part, seconds| !part.is_empty() && seconds < 100, 0..0, 410).await;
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
        check(500, |part, seconds| seconds < 600 && (part.contains(&333) || seconds >= 60), 0..0, 165).await;
    }
}
