//! gzip and deflate, in steps of bounded output: a caller can stop a compression bomb.

use std::cell::RefCell;

use flate2::{Compress, Compression, Decompress, FlushCompress, FlushDecompress, Status};
use rquickjs::convert::List;

use crate::binding::{Bytes, Fallible, Handle, Input, Object, export};

const STEP_BYTES: usize = 64 << 10;
const WINDOW_BITS: u8 = 15;

enum Codec {
    Packing(Compress),
    Unpacking(Decompress),
}

pub fn install(host: &Object) {
    export!(host, codec(format: String, level: Option<u32>) { Handle::new(RefCell::new(Codec::new(&format, level))) });
    export!(host, codecStep(codec: Handle<RefCell<Codec>>, input: Input, flush: u8) { List(codec.borrow_mut().step(&input, flush)?) });
}

impl Codec {
    fn new(format: &str, level: Option<u32>) -> Self {
        match (format, level.map(|level| Compression::new(level.min(9)))) {
            ("gzip", Some(level)) => Self::Packing(Compress::new_gzip(level, WINDOW_BITS)),
            ("gzip", None) => Self::Unpacking(Decompress::new_gzip(WINDOW_BITS)),
            (_, Some(level)) => Self::Packing(Compress::new(level, format == "deflate")),
            (_, None) => Self::Unpacking(Decompress::new(format == "deflate")),
        }
    }

    /// The output, the number of bytes that it has taken, and whether the stream has ended. `flush` is a constant of zlib.
    fn step(&mut self, input: &[u8], flush: u8) -> Fallible<(Bytes, u32, bool)> {
        let (mut output, before) = (Vec::with_capacity(STEP_BYTES), self.taken());
        let flush = match flush {
            0 => FlushCompress::None,
            4 => FlushCompress::Finish,
            _ => FlushCompress::Sync,
        };
        let status = match self {
            Self::Packing(codec) => codec.compress_vec(input, &mut output, flush)?,
            Self::Unpacking(codec) => {
                codec.decompress_vec(input, &mut output, FlushDecompress::None).map_err(|error| format!("Z_DATA_ERROR: {error}"))?
            }
        };
        Ok((Bytes(output), (self.taken() - before) as u32, status == Status::StreamEnd))
    }

    fn taken(&self) -> u64 {
        match self {
            Self::Packing(codec) => codec.total_in(),
            Self::Unpacking(codec) => codec.total_in(),
        }
    }
}
