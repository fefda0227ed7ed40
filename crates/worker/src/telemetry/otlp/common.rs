//! The messages of opentelemetry-proto 1 that are the same for logs and spans. Pure.

use super::protobuf::{Encoder, Field, find};

/// Field numbers, as `MESSAGE_FIELD`.
mod field {
    pub const ATTRIBUTE_KEY: u32 = 1;
    pub const ATTRIBUTE_VALUE: u32 = 2;
    pub const VALUE_STRING: u32 = 1;
    pub const VALUE_INT: u32 = 3;
    pub const RESPONSE_PARTIAL_SUCCESS: u32 = 1;
    pub const PARTIAL_SUCCESS_REJECTED: u32 = 1;
    pub const PARTIAL_SUCCESS_MESSAGE: u32 = 2;
}

pub(crate) enum Value<'a> {
    Text(&'a str),
    Number(u64),
}

pub(crate) fn attribute(out: &mut Encoder, number: u32, key: &str, value: Value<'_>) {
    out.message(number, |out| {
        out.bytes(field::ATTRIBUTE_KEY, key.as_bytes());
        any_value(out, field::ATTRIBUTE_VALUE, value);
    });
}

pub(crate) fn any_value(out: &mut Encoder, number: u32, value: Value<'_>) {
    out.message(number, |out| match value {
        Value::Text(text) => out.bytes(field::VALUE_STRING, text.as_bytes()),
        Value::Number(number) => out.integer(field::VALUE_INT, number),
    });
}

/// How many records of an accepted request the collector rejected, and why.
pub(crate) fn rejected(response: &[u8]) -> Option<(u64, String)> {
    let Field::Bytes(partial) = find(response, field::RESPONSE_PARTIAL_SUCCESS)? else { return None };
    let Field::Integer(records @ 1..) = find(partial, field::PARTIAL_SUCCESS_REJECTED)? else { return None };
    match find(partial, field::PARTIAL_SUCCESS_MESSAGE) {
        Some(Field::Bytes(message)) => Some((records, String::from_utf8_lossy(message).into_owned())),
        _ => Some((records, "no reason given".to_owned())),
    }
}

/// The response that [`rejected`] reads.
pub(crate) fn partial_success(records: u64, message: &str) -> Vec<u8> {
    let mut out = Encoder::default();
    out.message(field::RESPONSE_PARTIAL_SUCCESS, |out| {
        out.integer(field::PARTIAL_SUCCESS_REJECTED, records);
        out.bytes(field::PARTIAL_SUCCESS_MESSAGE, message.as_bytes());
    });
    out.0
}
