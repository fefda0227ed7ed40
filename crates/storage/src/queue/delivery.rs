//! A message as a request to its consumer, and what the response means for it.

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderName, HeaderValue, Request, StatusCode, header};
use model::queue::MessageTrigger;

use super::{
    headers::IDENTITY,
    message::{Delivery, Settlement},
};
use crate::{
    command::Written,
    limits::{REASON_BYTES_MAX, RETRY_AFTER_MAX, RETRY_DELAY_MAX},
};

/// `ce-type` of a message whose publisher gave none.
const DEFAULT_TYPE: &str = "dev.shoal.message";

/// What came of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// Of the component, or of the host after a trap or a timeout. `text` is the start of its body.
    Response { status: StatusCode, retry_after: Option<Duration>, text: String },
    /// The response ended in an error.
    Interrupted,
    /// No instance took the request.
    NotDelivered,
}

impl Answer {
    /// Why the attempt failed, in one line; none after success, or if there was no attempt.
    pub fn failure(&self) -> Option<String> {
        let (status, text) = match self {
            Self::Response { status, text, .. } if !status.is_success() => (status, text),
            Self::Interrupted => return Some("the response was interrupted".to_owned()),
            Self::Response { .. } | Self::NotDelivered => return None,
        };
        let words: Vec<&str> =
            text.split(|letter: char| letter.is_whitespace() || letter.is_control()).filter(|word| !word.is_empty()).collect();
        let mut reason = format!("status {}{}{}", status.as_u16(), if words.is_empty() { "" } else { ": " }, words.join(" "));
        reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX));
        Some(reason)
    }
}

/// The `POST` in the binary mode of CloudEvents 1.0. `time` is that of [`Message::arrival`](super::Message::arrival), in the form of RFC 3339.
///
/// # Errors
/// `host` or the path of the trigger is not part of a URL.
pub fn request(trigger: &MessageTrigger, host: &str, delivery: &Delivery, time: &str) -> Result<Request<Bytes>, http::Error> {
    let Delivery { id, message, .. } = delivery;
    let mut request = Request::post(format!("http://{host}{}", trigger.path))
        .header("ce-specversion", "1.0")
        .header(header::CONTENT_LENGTH, message.body.len());
    for (name, value) in message.published_headers() {
        request = request.header(name, value.as_bytes());
    }
    if let Some(origin) = &message.dead_letter {
        request = request
            .header("ce-deadletterconsumer", percent_encode(&origin.consumer))
            .header("ce-deadletterreason", percent_encode(&origin.reason));
    }
    let mut request = request.body(message.body.clone())?;
    let headers = request.headers_mut();
    headers.entry(HeaderName::from_static("ce-type")).or_insert(HeaderValue::from_static(DEFAULT_TYPE));
    let of_queue = [message.arrival(*id).to_string(), format!("/queues/{}/{}", trigger.from, trigger.topic), time.to_owned()];
    for ((attribute, _, extension), value) in IDENTITY.into_iter().zip(of_queue) {
        let value = HeaderValue::try_from(value)?;
        headers.entry(HeaderName::from_static(attribute)).or_insert(value.clone());
        headers.insert(HeaderName::from_static(extension), value);
    }
    Ok(request)
}

/// For the log: what became of a message whose settlement with [`Settlement::Fail`] gave `written`.
pub fn fate(trigger: &MessageTrigger, written: &[Written]) -> String {
    let MessageTrigger { from, topic, .. } = trigger;
    match (written, trigger.dead_letter_topic()) {
        ([Written::Published { id, .. }], _) => format!("is kept as the failed message {id}:   shoal queue retry {from}/{topic}"),
        ([Written::Messages { count: 0 }], _) => "was no longer pending".to_owned(),
        ([_, Written::Messages { count: 0 }], _) => "stays in its topic, because the failed messages have no room yet".to_owned(),
        ([_], Some(dead)) => format!("goes to {from}/{dead}"),
        _ => "is dropped".to_owned(),
    }
}

/// What happens to `delivery` after `answer`.
pub fn settlement(trigger: &MessageTrigger, delivery: &Delivery, answer: &Answer) -> Settlement {
    let attempt = delivery.attempt;
    let (is_transient, retry_after) = match answer {
        Answer::Response { status, .. } if status.is_success() => return Settlement::Done,
        // The message is not at fault, so it keeps its attempts.
        Answer::NotDelivered => return Settlement::Retry { attempt: attempt.saturating_sub(1), delay_ms: backoff_ms(delivery.id, 1) },
        Answer::Interrupted => (true, None),
        Answer::Response { status, retry_after, .. } => {
            (status.is_server_error() || [408, 425, 429].contains(&status.as_u16()), *retry_after)
        }
    };
    if is_transient && attempt <= trigger.retries {
        let asked = retry_after.map(|pause| pause.min(RETRY_AFTER_MAX).as_millis() as u64);
        return Settlement::Retry { attempt, delay_ms: asked.unwrap_or_else(|| backoff_ms(delivery.id, attempt)) };
    }
    Settlement::Fail { attempt, reason: answer.failure().unwrap_or_default() }
}

/// One second, doubled with each attempt, ± 20 % by the id: messages that failed together come back apart.
fn backoff_ms(id: u64, attempt: u32) -> u64 {
    let pause = (1_000_u64 << attempt.saturating_sub(1).min(20)).min(RETRY_DELAY_MAX.as_millis() as u64);
    let jitter = (id.wrapping_add(attempt.into()).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) % 401;
    pause * (800 + jitter) / 1_000
}

/// As CloudEvents asks for text in a header.
fn percent_encode(text: &str) -> String {
    let encode =
        |byte: u8| if byte.is_ascii_graphic() && !b"\"%".contains(&byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") };
    text.bytes().map(encode).collect()
}
