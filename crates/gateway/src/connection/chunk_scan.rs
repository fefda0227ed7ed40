//! Finds the end of a chunked body without buffering it. Owns a parser stricter than hyper's: hyper frames every
//! accepted body in the same way. Pure.

use crate::limits::{CHUNK_EXTENSION_BYTES_MAX, HEADERS_MAX, TRAILER_BYTES_MAX};

/// Hex digits of a chunk size: 2^60 bytes are enough, and more digits could overflow a parser.
const SIZE_DIGITS_MAX: u8 = 15;

/// The result of one step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ChunkStep {
    /// All bytes belong to the body, which continues.
    InBody,
    /// The body ended after this many bytes.
    End(usize),
    /// Malformed by RFC 9112, or beyond a limit.
    Broken,
}

#[derive(Debug, Default)]
pub(crate) struct ChunkScan {
    state: ChunkState,
    /// Bytes left of the chunk, or the size parsed so far.
    size: u64,
    digits: u8,
    extension_bytes: usize,
    trailer_bytes: usize,
    trailers: usize,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum ChunkState {
    #[default]
    Size,
    Extension,
    SizeEnd,
    Data,
    DataCr,
    DataLf,
    /// At the first byte of a trailer line.
    TrailerStart,
    Trailer,
    TrailerLf,
    EndLf,
}

impl ChunkScan {
    /// Parses the next bytes of the body.
    pub(crate) fn step(&mut self, bytes: &[u8]) -> ChunkStep {
        let mut at = 0;
        while at < bytes.len() {
            if self.state == ChunkState::Data {
                let taken = usize::try_from(self.size).unwrap_or(usize::MAX).min(bytes.len() - at);
                self.size -= taken as u64;
                at += taken;
                if self.size == 0 {
                    self.state = ChunkState::DataCr;
                }
                continue;
            }
            let is_end = self.state == ChunkState::EndLf;
            let Some(next) = self.byte(bytes[at]) else {
                return ChunkStep::Broken;
            };
            at += 1;
            if is_end {
                return ChunkStep::End(at);
            }
            self.state = next;
        }
        ChunkStep::InBody
    }

    /// The state after one byte of framing; `None` when the byte is not allowed here.
    fn byte(&mut self, byte: u8) -> Option<ChunkState> {
        match (self.state, byte) {
            (ChunkState::Size, b'\r') if self.digits > 0 => Some(ChunkState::SizeEnd),
            (ChunkState::Size, b';') if self.digits > 0 => self.extension(),
            (ChunkState::Size, _) => self.digit(byte),
            (ChunkState::Extension, b'\r') => Some(ChunkState::SizeEnd),
            (ChunkState::Extension, _) if !is_control(byte) => self.extension(),
            (ChunkState::SizeEnd, b'\n') => Some(self.start_chunk()),
            (ChunkState::DataCr, b'\r') => Some(ChunkState::DataLf),
            (ChunkState::DataLf, b'\n') => Some(ChunkState::Size),
            (ChunkState::TrailerStart, b'\r') => Some(ChunkState::EndLf),
            // A folded line, or a field without a name.
            (ChunkState::TrailerStart, b' ' | b'\t' | b':') => None,
            (ChunkState::TrailerStart, _) => {
                self.trailers += 1;
                if self.trailers <= HEADERS_MAX { self.trailer(byte) } else { None }
            }
            (ChunkState::Trailer, b'\r') => Some(ChunkState::TrailerLf),
            (ChunkState::Trailer, _) => self.trailer(byte),
            (ChunkState::TrailerLf, b'\n') => Some(ChunkState::TrailerStart),
            (ChunkState::EndLf, b'\n') => Some(ChunkState::EndLf),
            _ => None,
        }
    }

    fn digit(&mut self, byte: u8) -> Option<ChunkState> {
        let digit = char::from(byte).to_digit(16)?;
        self.digits += 1;
        self.size = self.size * 16 + u64::from(digit);
        (self.digits <= SIZE_DIGITS_MAX).then_some(ChunkState::Size)
    }

    fn extension(&mut self) -> Option<ChunkState> {
        self.extension_bytes += 1;
        (self.extension_bytes <= CHUNK_EXTENSION_BYTES_MAX).then_some(ChunkState::Extension)
    }

    fn start_chunk(&mut self) -> ChunkState {
        self.digits = 0;
        if self.size == 0 { ChunkState::TrailerStart } else { ChunkState::Data }
    }

    fn trailer(&mut self, byte: u8) -> Option<ChunkState> {
        self.trailer_bytes += 1;
        (!is_control(byte) && self.trailer_bytes <= TRAILER_BYTES_MAX).then_some(ChunkState::Trailer)
    }
}

/// Control characters that are not allowed in a field value; a tab is.
pub(crate) fn is_control(byte: u8) -> bool {
    (byte < 0x20 && byte != b'\t') || byte == 0x7f
}

#[cfg(test)]
mod tests;
