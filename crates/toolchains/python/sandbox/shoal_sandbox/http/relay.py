"""A socket whose other end is the node. A library writes HTTP/1.1 into it, and keeps its own timeouts, retries and decoding."""

import errno
import http
import socket
from collections.abc import Generator
from typing import Any

from componentize_py_types import Err, Ok
from wit_world.imports import outgoing_handler
from wit_world.imports import wasi_http_types as wasi
from wit_world.imports.poll import Pollable

from ..net.channels import PIECE_BYTES, Connection, close_all, drop, error, register
from .messages import Headers, IncomingBody, OutgoingBody, explain, to_fields

# The library has the timeouts. The node lowers this one to its maximum.
SILENCE_NANOS = 3600 * 10**9

DEFAULT_PORTS = {"http": 80, "https": 443}
PHRASES = {status.value: status.phrase for status in http.HTTPStatus}

# Work that yields when it has to wait, with what it waits for: a pollable, or None for bytes of the library.
type Steps[Result = None] = Generator[Pollable | None, None, Result]


def connect(scheme: str, host: str, port: int, timeout: Any) -> socket.socket:
    connection = socket.socket(fileno=register(Relay(scheme, host.strip("[]"), port)))
    if timeout is None or isinstance(timeout, int | float):
        connection.settimeout(timeout)
    return connection


class Call:
    """One request and its response, with their resources."""

    def __init__(self, relay: Relay, method: str, target: str, headers: Headers) -> None:
        self.method = method
        self.response: wasi.IncomingResponse | None = None
        self.download: IncomingBody | None = None
        request = wasi.OutgoingRequest(to_fields(headers))
        options = wasi.RequestOptions()
        try:
            request.set_method(wasi.Method_Other(method))
            request.set_scheme(wasi.Scheme_Https() if relay.scheme == "https" else wasi.Scheme_Http())
            request.set_authority(relay.authority)
            request.set_path_with_query(target)
            options.set_first_byte_timeout(SILENCE_NANOS)
            options.set_between_bytes_timeout(SILENCE_NANOS)
            body = request.body()
            self.future = outgoing_handler.handle(request, options)
        except Err as failed:
            raise explain(failed.value or wasi.ErrorCode_HttpRequestUriInvalid(), relay.origin) from None
        self.upload: OutgoingBody | None = OutgoingBody(body)
        self.answered = self.future.subscribe()

    def close(self) -> None:
        close_all(self.upload, self.download)
        drop(self.answered, self.future, self.response)


class Relay(Connection):
    def __init__(self, scheme: str, host: str, port: int) -> None:
        super().__init__()
        name = f"[{host}]" if ":" in host else host.encode("idna").decode()
        self.scheme = scheme
        self.peer = (host, port)
        self.authority = name if port == DEFAULT_PORTS[scheme] else f"{name}:{port}"
        self.origin = f"{scheme}://{self.authority}"
        self.written = bytearray()
        self.call: Call | None = None
        self.awaited: Pollable | None = None
        self.steps = self.serve()

    def send(self, data: memoryview) -> int:
        piece = data[:PIECE_BYTES]
        # After a failure the library finishes its request, and then reads the reason.
        if not self.failure:
            self.written += piece
            self.receive()
        return len(piece)

    def receive(self) -> None:
        try:
            self.awaited = None if self.failure else next(self.steps)
        except (OSError, ValueError) as failure:
            self.failure = failure if isinstance(failure, OSError) else error(errno.EPROTO, str(failure))
            self.end_call()

    def is_writable(self) -> bool:
        if self.written:
            self.receive()
        return len(self.written) < PIECE_BYTES or bool(self.failure)

    def pollables(self, for_writing: bool) -> list[Pollable]:
        return [self.awaited] if self.awaited else []

    def address(self, of_peer: bool) -> tuple[Any, ...]:
        return self.peer if of_peer else ("0.0.0.0", 0)

    def shutdown(self, how: int) -> None:
        self.has_ended = self.has_ended or how != socket.SHUT_WR

    def close(self) -> None:
        self.steps.close()
        self.end_call()

    def why_not_copyable(self) -> str | None:
        return f"the top level keeps a response of {self.origin} open; read it to the end, or close it" if self.call else None

    def end_call(self) -> None:
        call, self.call, self.awaited = self.call, None, None
        if call:
            call.close()

    def serve(self) -> Steps:
        while True:
            start, *lines = (yield from self.read_until(b"\r\n\r\n")).split(b"\r\n")
            method, target, _ = start.decode("latin-1").split(" ")
            headers = [(name.decode("latin-1").lower(), value.strip()) for name, _, value in (line.partition(b":") for line in lines)]
            named = dict(headers)
            self.check_host(named.get("host", b"").decode("latin-1"))
            call = self.call = Call(self, method, target, [header for header in headers if header[0] != "expect"])
            if "expect" in named:
                self.received += b"HTTP/1.1 100 Continue\r\n\r\n"
            yield from self.pass_request(call, named)
            yield from self.pass_response(call)

    def check_host(self, header: str) -> None:
        if header.lower().rstrip(".") not in ("", self.authority.lower().rstrip("."), f"{self.authority.lower()}:{self.peer[1]}"):
            raise ValueError(f"the node sends the host of the URL, {self.authority}, so the header `Host: {header}` cannot be sent")

    def read_until(self, end: bytes) -> Steps[bytes]:
        while (length := self.written.find(end)) < 0:
            yield None
        text = bytes(self.written[:length])
        del self.written[: length + len(end)]
        return text

    def pass_request(self, call: Call, headers: dict[str, bytes]) -> Steps:
        if b"chunked" in headers.get("transfer-encoding", b"").lower():
            while length := int((yield from self.read_until(b"\r\n")).partition(b";")[0], 16):
                yield from self.pass_bytes(call, length)
                yield from self.read_until(b"\r\n")
            while (yield from self.read_until(b"\r\n")):
                raise ValueError("trailers cannot be sent")
        else:
            yield from self.pass_bytes(call, int(headers.get("content-length", 0)))
        upload, call.upload = call.upload, None
        if upload:
            upload.finish()

    def pass_bytes(self, call: Call, length: int) -> Steps:
        while length:
            while not self.written:
                yield None
            passed = min(length, len(self.written))
            try:
                passed = call.upload.write(memoryview(self.written[:passed])) if call.upload else passed
            except OSError:
                # The server has answered early, or the request has failed: the response tells which.
                upload, call.upload = call.upload, None
                if upload:
                    upload.close()
            del self.written[:passed]
            length -= passed
            if call.upload and not passed:
                yield call.upload.pollables(for_writing=True)[0]

    def pass_response(self, call: Call) -> Steps:
        while not isinstance(outcome := call.future.get(), Ok):
            yield call.answered
        if isinstance(outcome.value, Err):
            raise explain(outcome.value.value, self.origin)
        call.response = outcome.value.value
        status = call.response.status()
        with call.response.headers() as fields:
            headers = [(name, value) for name, value in fields.entries() if name not in ("transfer-encoding", "connection")]
        has_body = call.method != "HEAD" and status not in (204, 304)
        length = next((int(value) for name, value in headers if name == "content-length"), None) if has_body else 0
        if length is None:
            headers.append(("transfer-encoding", b"chunked"))
        lines = [f"HTTP/1.1 {status} {PHRASES.get(status, '')}".encode(), *(name.encode() + b": " + value for name, value in headers)]
        self.received += b"\r\n".join(lines) + b"\r\n\r\n"
        call.download = IncomingBody(call.response.consume())
        yield from self.pass_body(call.download, length)
        self.end_call()

    def pass_body(self, body: IncomingBody, length: int | None) -> Steps:
        while length != 0:
            piece = body.read(blocks=False)
            if piece is None and length:
                raise error(errno.ECONNRESET)
            if piece is None:
                self.received += b"0\r\n\r\n"
                return
            if length:
                length -= len(piece)
                self.received += piece
            elif piece:
                self.received += b"%x\r\n%b\r\n" % (len(piece), piece)
            if length != 0:
                yield body.pollables(for_writing=False)[0]
