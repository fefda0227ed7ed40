//! What one request says about its revision. Must never send anything.

use std::sync::Arc;

use http::Response;
use model::{
    Code,
    gate::{Answer, FAILURES_IN_A_ROW, FailedRequest},
    outcome::{self, Cause},
};
use tokio::time::Instant;

use crate::{
    error::CallErrorKind,
    exchange::Exchange,
    limits::{ABANDONED_AFTER, FAILED_PATH_BYTES_MAX},
    protocol::grpc,
    refusal::Refusal,
    release::{
        counts::{Counter, Outstanding},
        stall::{Drawn, PathKeys},
    },
    request::{Choice, MessageBody, RoutedRequest},
    response_body::{BodyFailure, GuestBody},
};

pub(super) type Reply<B> = Result<Response<GuestBody<B>>, Refusal>;

const NO_ANSWER: &str = "no answer in time";

/// What a reply says about the revision that gave it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Outcome {
    Answered,
    /// With the status or the error.
    Failed(String),
    TimedOut,
    /// The client left while it waited for an instance.
    Abandoned,
    /// Overload, a lost node, or a fault of the client.
    Unserved,
}

/// How far the old revision is with a request that the new one has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Control {
    NotAsked,
    /// It has shown nothing, so the request is not counted.
    Undecided,
    Answered,
    Failed,
}

/// Counts one request when it is dropped.
#[derive(Debug)]
pub(super) struct Attempt {
    pub(super) counter: Option<Arc<Counter>>,
    pub(super) is_message: bool,
    pub(super) control: Control,
    path: PathKeys,
    exchange: Arc<Exchange>,
    deadline: Instant,
    /// Earlier than the deadline if the backend counts the timeout.
    deadline_without_client: Instant,
    is_new: bool,
    is_safe: bool,
    is_detour: bool,
    /// The instance took the request, and had no room for it.
    lacks_room: bool,
    has_counterpart: bool,
    outcome: Option<Outcome>,
    drawn: Option<Drawn>,
    /// Released after the count, so that the trial takes no further request before its verdict.
    outstanding: Option<Outstanding>,
}

impl Attempt {
    pub(super) fn new(routed: &RoutedRequest, choice: &mut Choice) -> Self {
        Self {
            counter: choice.counter.take(),
            exchange: routed.exchange.clone(),
            path: PathKeys::of(&routed.exchange.method, routed.exchange.uri.path()),
            deadline: routed.deadline,
            deadline_without_client: routed.deadline.min(routed.waiting_since + routed.route.rule.timeout),
            is_new: choice.is_new,
            is_safe: choice.is_safe,
            is_message: routed.request.extensions().get::<MessageBody>().is_some(),
            has_counterpart: choice.has_counterpart,
            lacks_room: false,
            outcome: None,
            control: Control::NotAsked,
            is_detour: choice.is_stalled && !choice.is_new,
            drawn: choice.drawn,
            outstanding: choice.outstanding.take(),
        }
    }

    /// Takes the reply of the chosen revision.
    pub(super) fn take_reply<B>(&mut self, reply: &Reply<B>) -> Outcome {
        let outcome = self.judge(reply);
        self.lacks_room = matches!(reply, Err(Refusal::Failed(error)) if error.kind == CallErrorKind::Overloaded);
        if self.is_detour && reply.as_ref().is_ok_and(|response| matches!(response.status().as_u16(), 404 | 405)) {
            self.counter.iter().for_each(|counter| counter.end_detours(self.path));
        } else if self.is_detour && outcome == Outcome::Answered {
            self.counter.iter().for_each(|counter| counter.note_answered_detour(self.path));
        }
        self.conclude(outcome.clone());
        outcome
    }

    /// Takes the reply of the old revision to a request of the new one.
    pub(super) fn take_control<B>(&mut self, reply: &Reply<B>) {
        self.control = match self.judge(reply) {
            Outcome::Answered => Control::Answered,
            Outcome::Failed(_) | Outcome::TimedOut => Control::Failed,
            Outcome::Abandoned | Outcome::Unserved => Control::NotAsked,
        };
    }

    /// Counts the reply that was taken, and its body if that fails later.
    pub(super) fn finish_with<B>(mut self, mut reply: Reply<B>) -> Reply<B> {
        let (Ok(response), Some(counter), Some(Outcome::Answered)) = (&mut reply, self.counter.clone(), &self.outcome) else {
            return reply;
        };
        if self.exchange.is_grpc {
            // Its head says nothing yet, so it is counted with the end of the body.
            self.outstanding = None;
            response.body_mut().on_failure(move |failure| self.fail_late(failure));
            return reply;
        }
        let (exchange, path, is_safe, is_new) = (self.exchange.clone(), self.path, self.is_safe, self.is_new);
        response.body_mut().on_failure(move |failure| match describe_late(&exchange, failure) {
            Some(result) if is_new => {
                counter.record(path, Answer::Unconfirmed { failure: failed_request(&exchange, result), is_safe, was_counted: true });
            }
            Some(_) => counter.record(path, Answer::Old { failed: true, is_safe }),
            None => {}
        });
        reply
    }

    fn fail_late(mut self, failure: BodyFailure) {
        self.outcome = Some(describe_late(&self.exchange, failure).map_or(Outcome::Unserved, Outcome::Failed));
    }

    fn judge<B>(&self, reply: &Reply<B>) -> Outcome {
        match reply {
            _ if self.exchange.has_body_fault() => Outcome::Unserved,
            Ok(response) if self.is_message && !response.status().is_success() => Outcome::Failed(response.status().as_u16().to_string()),
            Ok(response) => match outcome::Outcome::of(response.status().as_u16(), None).cause() {
                Some(_) => Outcome::Failed(response.status().as_u16().to_string()),
                None => grpc::server_error(response.headers()).map_or(Outcome::Answered, |status| Outcome::Failed(status.to_owned())),
            },
            Err(Refusal::Answered(_)) => Outcome::Unserved,
            Err(refusal) => match outcome::Outcome::of(refusal.status().as_u16(), Some(refusal.logged_code())).cause() {
                Some(Cause::Timeout) => self.if_awaited(Outcome::TimedOut),
                Some(cause) if cause.is_of_program() => Outcome::Failed(describe(refusal.logged_code())),
                Some(_) | None => Outcome::Unserved,
            },
        }
    }

    /// `outcome`, unless the request waited in a queue or for its own body.
    fn if_awaited(&self, outcome: Outcome) -> Outcome {
        if self.exchange.endpoint().is_some() && !self.exchange.is_client_at_fault() { outcome } else { Outcome::Unserved }
    }

    fn conclude(&mut self, outcome: Outcome) {
        match (&mut self.outstanding, &outcome) {
            (Some(outstanding), Outcome::Answered | Outcome::Failed(_)) => outstanding.note_answer(),
            (Some(outstanding), Outcome::TimedOut | Outcome::Abandoned) => outstanding.note_no_answer(),
            _ => {}
        }
        if let (Some(counter), Some(drawn)) = (&self.counter, self.drawn.filter(|_| outcome != Outcome::Unserved))
            && counter.settle(drawn, outcome == Outcome::Answered, self.exchange.started.elapsed())
        {
            // The requests that began the stall count now.
            for _ in 0..FAILURES_IN_A_ROW {
                counter
                    .record(self.path, Answer::Confirmed { failure: failed_request(&self.exchange, NO_ANSWER.to_owned()), has_hung: true });
            }
        }
        self.outcome = Some(outcome);
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        if self.outcome.is_none() {
            let is_unattended = self.exchange.unattended.get().is_some();
            let deadline = if is_unattended { self.deadline_without_client } else { self.deadline };
            self.conclude(self.if_awaited(if Instant::now() >= deadline { Outcome::TimedOut } else { Outcome::Abandoned }));
        }
        let (Some(counter), Some(outcome)) = (self.counter.take(), self.outcome.take()) else { return };
        let (is_safe, has_hung) = (self.is_safe, outcome == Outcome::TimedOut);
        let failure = match outcome {
            Outcome::Unserved if self.control == Control::Answered => return counter.note_overload(),
            Outcome::Unserved if self.is_new && !is_safe && (self.lacks_room || self.exchange.endpoint().is_none()) => {
                return counter.note_overload();
            }
            Outcome::Abandoned if self.is_new && self.exchange.started.elapsed() >= ABANDONED_AFTER => return counter.note_lost(self.path),
            Outcome::Abandoned | Outcome::Unserved => return,
            _ if !self.is_new => return counter.record(self.path, Answer::Old { failed: outcome != Outcome::Answered, is_safe }),
            Outcome::Answered => return counter.record(self.path, Answer::New { is_safe }),
            Outcome::Failed(result) => failed_request(&self.exchange, result),
            Outcome::TimedOut => {
                let failure = failed_request(&self.exchange, NO_ANSWER.to_owned());
                if counter.note_timeout(self.path) {
                    return counter.record_fault(self.path, format!("keeps failing {} ({NO_ANSWER})", failure.request), failure);
                }
                failure
            }
        };
        counter.record(
            self.path,
            match self.control {
                Control::Undecided => return,
                Control::Answered => Answer::Confirmed { failure, has_hung },
                Control::NotAsked if !self.has_counterpart => Answer::Confirmed { failure, has_hung: false },
                Control::NotAsked => Answer::Unconfirmed { failure, is_safe, was_counted: false },
                Control::Failed => Answer::Shared,
            },
        );
        if matches!(self.control, Control::Answered | Control::Failed) {
            counter.record(self.path, Answer::Old { failed: self.control == Control::Failed, is_safe });
        }
    }
}

fn describe(code: Code) -> String {
    format!("{code} {}", code.title())
}

/// `None` if the client has brought it about.
fn describe_late(exchange: &Exchange, failure: BodyFailure) -> Option<String> {
    match failure {
        _ if exchange.has_body_fault() => None,
        BodyFailure::Trap(code) => Some(describe(code)),
        BodyFailure::Trailer(status) => Some(status.to_owned()),
    }
}

fn failed_request(exchange: &Exchange, result: String) -> FailedRequest {
    let mut request = format!("{} {}", exchange.method, exchange.uri.path());
    request.truncate(request.floor_char_boundary(FAILED_PATH_BYTES_MAX));
    FailedRequest { id: exchange.id.text().to_string(), request, result }
}
