//! The ends of bodies and of sockets. Each has one operation at a time.

use std::{cell::Cell, pin::pin};

use futures::future::{Either, FutureExt as _, LocalBoxFuture, select};
use wit_bindgen::{StreamReader, StreamResult, StreamWriter, spawn_local};

use super::operation::{self, Cancelled};
use crate::binding::{Bytes, Fallible, Handle, Input, Object, export};

const READ_BYTES: usize = 32 << 10;

/// The host copies a limited amount in one call.
const WRITE_BYTES: usize = 64 << 10;

const CLOSED: &str = "EPIPE: the other side has closed the stream";

/// Empty while an operation has it, and after its end.
pub type Slot<T> = Handle<Cell<Option<T>>>;

pub struct Reader {
    /// None after its last bytes.
    stream: Option<StreamReader<u8>>,
    /// Says whether the stream was complete.
    outcome: LocalBoxFuture<'static, Fallible<()>>,
}

pub struct Writer {
    pub stream: StreamWriter<u8>,
    /// Marks the stream as complete. Dropping it marks it as broken.
    pub finish: LocalBoxFuture<'static, ()>,
}

pub fn install(host: &Object) {
    export!(host, read(id: u32, slot: Slot<Reader>) { drop(spawn_local(operation::prepare(id, |cancelled| read(slot, cancelled)))) });
    export!(host, isOpen(slot: Slot<Reader>) { slot.take().map(|reader| slot.set(Some(reader))).is_some() });
    export!(host, hasEnded(slot: Slot<Reader>) { has_ended(&slot) });
    export!(host, closeReader(slot: Slot<Reader>) { slot.set(None) });
    export!(host, write(id: u32, slot: Slot<Writer>, bytes: Input) {
        let (writer, bytes) = (slot.take(), bytes.into_vec());
        operation::start(id, async move {
            slot.set(Some(writer.ok_or(CLOSED)?.write(&bytes).await?));
            Ok(())
        })
    });
    export!(host, closeWriter(slot: Slot<Writer>, is_complete: bool) {
        if let Some(writer) = slot.take().filter(|_| is_complete) {
            spawn_local(writer.end());
        }
    });
}

pub fn slot<T>(value: T) -> Slot<T> {
    Handle::new(Cell::new(Some(value)))
}

pub fn reader(stream: StreamReader<u8>, outcome: impl Future<Output = Fallible<()>> + 'static) -> Slot<Reader> {
    slot(Reader { stream: Some(stream), outcome: Box::pin(outcome) })
}

/// Whether the stream is known to have no more bytes. A read of no bytes tells that without waiting, and consumes nothing.
fn has_ended(slot: &Slot<Reader>) -> bool {
    let Some(mut reader) = slot.take() else { return false };
    let status = reader.stream.as_mut().map(|stream| {
        let mut reading = pin!(stream.read(Vec::new()));
        reading.as_mut().now_or_never().unwrap_or_else(|| reading.cancel()).0
    });
    reader.stream.take_if(|_| status == Some(StreamResult::Dropped));
    let has_ended = reader.stream.is_none();
    slot.set(Some(reader));
    has_ended
}

/// None at the end. A cancelled read loses nothing: it returns what has arrived.
async fn read(slot: Slot<Reader>, cancelled: Cancelled) -> Fallible<Option<Bytes>> {
    let mut reader = slot.take().ok_or(CLOSED)?;
    if let Some(stream) = &mut reader.stream {
        let (status, bytes) = match select(pin!(stream.read(Vec::with_capacity(READ_BYTES))), cancelled).await {
            Either::Left((done, _)) => done,
            Either::Right((_, reading)) => reading.cancel(),
        };
        reader.stream.take_if(|_| status == StreamResult::Dropped);
        if reader.stream.is_some() || !bytes.is_empty() {
            slot.set(Some(reader));
            return Ok(Some(Bytes(bytes)));
        }
    }
    reader.outcome.await.map(|()| None)
}

impl Writer {
    pub async fn write(mut self, bytes: &[u8]) -> Fallible<Self> {
        for piece in bytes.chunks(WRITE_BYTES) {
            if !self.stream.write_all(piece.to_vec()).await.is_empty() {
                return Err(CLOSED.into());
            }
        }
        Ok(self)
    }

    pub async fn end(self) {
        drop(self.stream);
        self.finish.await;
    }
}
