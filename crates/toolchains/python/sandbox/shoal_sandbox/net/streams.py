"""The streams of WASI, for sockets and for the bodies of HTTP."""

from collections.abc import Buffer, Callable

from componentize_py_types import Err
from wit_world.imports import streams
from wit_world.imports.error import Error
from wit_world.imports.poll import Pollable

from .channels import PIECE_BYTES, Channel, drop

# The limit of `blocking-write-and-flush` in WASI.
BLOCKING_WRITE_BYTES_MAX = 4096

# Makes the exception for a stream that has failed, or that is closed.
type Explain = Callable[[Error | None], OSError]


def cause_of(failed: Err[streams.StreamError]) -> Error | None:
    return failed.value.value if isinstance(failed.value, streams.StreamError_LastOperationFailed) else None


class Stream[Resource: (streams.InputStream, streams.OutputStream)](Channel):
    def __init__(self, stream: Resource, explain: Explain) -> None:
        self.stream: Resource = stream
        self.explain = explain
        self.pollable: Pollable | None = None

    def pollables(self, for_writing: bool) -> list[Pollable]:
        self.pollable = self.pollable or self.stream.subscribe()
        return [self.pollable]

    def close(self) -> None:
        drop(self.pollable, self.stream)


class Input(Stream[streams.InputStream]):
    def read(self, blocks: bool) -> bytes | None:
        """None at the end, and nothing if it would have to block."""
        try:
            return self.stream.blocking_read(PIECE_BYTES) if blocks else self.stream.read(PIECE_BYTES)
        except Err as failed:
            cause = cause_of(failed)
        if cause:
            raise self.explain(cause)
        return None

    def is_readable(self) -> bool:
        return self.pollables(for_writing=False)[0].ready()


class Output(Stream[streams.OutputStream]):
    def write(self, data: memoryview) -> int:
        """As much as there is room for."""
        try:
            piece = bytes(data[: min(self.stream.check_write(), PIECE_BYTES)])
            if piece:
                self.stream.write(piece)
            return len(piece)
        except Err as failed:
            cause = cause_of(failed)
        raise self.explain(cause)

    def write_all(self, data: Buffer) -> None:
        # One call to the host instead of three, for each row of a streamed response.
        if isinstance(data, bytes) and 0 < len(data) <= BLOCKING_WRITE_BYTES_MAX:
            try:
                return self.stream.blocking_write_and_flush(data)
            except Err as failed:
                cause = cause_of(failed)
            raise self.explain(cause)
        rest = memoryview(data)
        while rest := rest[self.write(rest) :]:
            self.pollables(for_writing=True)[0].block()

    def is_writable(self) -> bool:
        return self.pollables(for_writing=True)[0].ready()
