//! Writes and finds fields of Protocol Buffers with prost. Derived messages would allocate every key and value of every log line.

use prost::encoding::{self, DecodeContext, WireType};

/// A message under construction. Each method takes the number of the field.
#[derive(Debug, Default)]
pub(crate) struct Encoder(pub(crate) Vec<u8>);

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Field<'a> {
    Integer(u64),
    Bytes(&'a [u8]),
}

impl Encoder {
    pub(crate) fn integer(&mut self, field: u32, value: u64) {
        encoding::uint64::encode(field, &value, &mut self.0);
    }

    pub(crate) fn fixed64(&mut self, field: u32, value: u64) {
        encoding::fixed64::encode(field, &value, &mut self.0);
    }

    pub(crate) fn bytes(&mut self, field: u32, value: &[u8]) {
        self.message(field, |out| out.0.extend_from_slice(value));
    }

    pub(crate) fn message(&mut self, field: u32, write: impl FnOnce(&mut Self)) {
        encoding::encode_key(field, WireType::LengthDelimited, &mut self.0);
        let start = self.0.len();
        write(self);
        // The length is known only now, and belongs before the content.
        let length = self.0.len() - start;
        encoding::encode_varint(length as u64, &mut self.0);
        self.0[start..].rotate_left(length);
    }
}

/// The fields of `message` with `number`. `None` stands for the malformed rest.
pub(crate) fn fields(mut message: &[u8], number: u32) -> impl Iterator<Item = Option<Field<'_>>> {
    std::iter::from_fn(move || {
        while !message.is_empty() {
            match next_field(&mut message) {
                Some((field, value)) if field == number => return Some(value),
                Some(_) => {}
                None => {
                    message = &[];
                    return Some(None);
                }
            }
        }
        None
    })
}

/// The first field of `message` with `number`; `None` if it is absent or the message is malformed.
pub(crate) fn find(message: &[u8], number: u32) -> Option<Field<'_>> {
    fields(message, number).next()?
}

fn next_field<'a>(message: &mut &'a [u8]) -> Option<(u32, Option<Field<'a>>)> {
    let (field, wire_type) = encoding::decode_key(message).ok()?;
    let value = match wire_type {
        WireType::Varint => Some(Field::Integer(encoding::decode_varint(message).ok()?)),
        WireType::LengthDelimited => {
            let length = prost::decode_length_delimiter(&mut *message).ok()?;
            Some(Field::Bytes(message.split_off(..length)?))
        }
        _ => encoding::skip_field(wire_type, field, message, DecodeContext::default()).ok().map(|()| None)?,
    };
    Some((field, value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_what_it_writes_and_nothing_from_a_truncated_field() {
        for length in [0, 127, 128, 16_383, 16_384] {
            let text = vec![b'x'; length];
            let mut out = Encoder::default();
            out.integer(1, 150);
            out.bytes(2, &text);
            assert_eq!(out.0[..4], [0x08, 0x96, 0x01, 0x12]);
            assert_eq!(find(&out.0, 1), Some(Field::Integer(150)));
            assert_eq!(find(&out.0, 2), Some(Field::Bytes(&text)));
            assert_eq!(find(&out.0[..out.0.len() - 1], 2), None);
        }
        assert_eq!(find(&[0xff; 20], 1), None);
    }
}
