//! What the response of a component to an event asks for: a message, subscriptions, state, the end of the socket.

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Response, header};
use http_body::Body;
use http_body_util::{BodyExt as _, Limited};
use tokio_websockets::CloseCode;

use super::{
    channels::{Subscriber, is_channel},
    outbox::Payload,
};
use crate::{
    error::BoxError,
    limits::{SOCKET_MESSAGE_BYTES_MAX, SOCKET_STATE_BYTES_MAX},
};

/// The end of a socket, as its client and its component learn it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Close {
    pub(crate) code: u16,
    pub(crate) reason: String,
}

/// A successful response to an event, read to its end.
#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) headers: HeaderMap,
    body: Bytes,
}

impl Close {
    /// Whether the client has lost its permission.
    pub(crate) fn is_refusal(&self) -> bool {
        self.code == u16::from(CloseCode::POLICY_VIOLATION)
    }

    pub(crate) fn new(code: CloseCode, reason: impl Into<String>) -> Self {
        Self { code: code.into(), reason: reason.into() }
    }

    /// The component has made a mistake.
    pub(crate) fn failed(reason: impl Into<String>) -> Self {
        Self::new(CloseCode::INTERNAL_SERVER_ERROR, reason)
    }
}

impl Reply {
    pub(crate) async fn read<B: Body<Data = Bytes, Error: Into<BoxError>>>(response: Response<B>) -> Result<Self, Close> {
        let (head, body) = response.into_parts();
        let body = Limited::new(body, SOCKET_MESSAGE_BYTES_MAX).collect().await;
        let body = body.map_err(|_| Close::failed("the response of the component was interrupted, or is larger than 1 MiB"))?;
        Ok(Self { headers: head.headers, body: body.to_bytes() })
    }

    /// Carries it out, but for the end of the socket, which it returns as an error.
    pub(crate) fn apply(&self, subscriber: &mut Subscriber, state: &mut Option<HeaderValue>) -> Result<(), Close> {
        if let Some(value) = self.headers.get("websocket-state") {
            if value.len() > SOCKET_STATE_BYTES_MAX {
                return Err(Close::failed("websocket-state has more than 4 KiB"));
            }
            *state = Some(detached(value)).filter(|value| !value.is_empty());
        }
        // Before the subscriptions, so that a history in it comes before what follows on a channel.
        if !self.body.is_empty() {
            subscriber.send(&Payload::new(self.headers.get(header::CONTENT_TYPE), self.body.clone()));
        }
        self.channels("websocket-unsubscribe")?.into_iter().for_each(|channel| subscriber.unsubscribe(channel));
        if !self.channels("websocket-subscribe")?.into_iter().all(|channel| subscriber.subscribe(channel)) {
            return Err(Close::failed("websocket-subscribe: a socket has at most 64 channels"));
        }
        self.headers.get("websocket-close").map_or(Ok(()), |value| Err(parse_close(value)))
    }

    fn channels(&self, name: &'static str) -> Result<Vec<&str>, Close> {
        let lists = self.headers.get_all(name).iter().map(|value| value.to_str().unwrap_or("?"));
        let channels: Vec<&str> = lists.flat_map(|list| list.split(',')).map(str::trim).filter(|channel| !channel.is_empty()).collect();
        let is_valid = channels.iter().all(|channel| is_channel(channel));
        if is_valid {
            Ok(channels)
        } else {
            Err(Close::failed(format!("{name}: a channel name can have up to 128 letters, digits and - _ . : @ / % ~")))
        }
    }
}

/// `CODE`, or `CODE REASON`.
fn parse_close(value: &HeaderValue) -> Close {
    let text = String::from_utf8_lossy(value.as_bytes());
    let (code, reason) = text.trim().split_once(' ').unwrap_or((text.trim(), ""));
    match code.parse::<u16>().ok().and_then(|code| CloseCode::try_from(code).ok()).filter(|code| !code.is_reserved()) {
        Some(code) => Close::new(code, reason.trim()),
        None => Close::failed("websocket-close: write a code like 1000 or 4000"),
    }
}

/// A copy that does not keep the buffer of its connection alive.
pub(crate) fn detached(value: &HeaderValue) -> HeaderValue {
    HeaderValue::from_bytes(value.as_bytes()).unwrap_or_else(|_| value.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn closes_only_with_codes_that_may_be_sent() {
        for (value, code, reason) in [("1000", 1000, ""), (" 4001  good bye", 4001, "good bye")] {
            assert_eq!(parse_close(&HeaderValue::from_static(value)), Close { code, reason: reason.to_owned() });
        }
        for value in ["", "0", "999", "1005", "1006", "2000", "5000", "70000", "normal"] {
            assert_eq!(parse_close(&HeaderValue::from_static(value)).code, 1011, "{value}");
        }
    }
}
