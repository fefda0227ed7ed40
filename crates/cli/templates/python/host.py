"""HTTP through the host, on the bindings that the build generates from wit/."""

import sys
from typing import NamedTuple
from urllib.parse import urlsplit

# Tests run outside a component, without the bindings.
if sys.platform == "wasi":
    from componentize_py_types import Err
    from wit_world.imports import outgoing_handler, streams
    from wit_world.imports import wasi_http_types as http

# The most that WASI writes in one blocking call.
WRITE_BYTES_MAX = 4096
READ_BYTES_MAX = 65536


class Response(NamedTuple):
    status: int
    headers: list[tuple[str, str]]
    body: bytes


def fetch(method, url, body=b"", headers=None):
    """Sends a request to a link, or to a host that `egress` allows. Raises OSError if there is no response."""
    parts = urlsplit(url)
    try:
        length = {"content-length": str(len(body))} if body else {}
        request = http.OutgoingRequest(to_fields({**(headers or {}), **length}.items()))
        request.set_method(http.Method_Other(method.upper()))
        request.set_scheme(http.Scheme_Https() if parts.scheme == "https" else http.Scheme_Http())
        request.set_authority(parts.netloc)
        request.set_path_with_query((parts.path or "/") + (f"?{parts.query}" if parts.query else ""))
        outgoing = request.body()
        with outgoing_handler.handle(request, None) as future:
            write_body(outgoing, [body])
            with future.subscribe() as ready:
                ready.block()
            result = future.get().value
        if isinstance(result, Err):
            raise result
        with result.value as response:
            return Response(response.status(), from_fields(response.headers()), read_body(response.consume()))
    except Err as error:
        raise OSError(f"{method} {url}: {error.value}") from None


def to_fields(headers):
    return http.Fields.from_list([(name.lower(), value.encode("latin-1")) for name, value in headers])


def from_fields(fields):
    with fields:
        return [(name, value.decode("latin-1")) for name, value in fields.entries()]


def read_body(body):
    chunks = []
    with body, body.stream() as stream:
        try:
            while True:
                chunks.append(stream.blocking_read(READ_BYTES_MAX))
        except Err as error:
            if not isinstance(error.value, streams.StreamError_Closed):
                raise
    return b"".join(chunks)


def write_body(body, chunks):
    with body.write() as stream:
        for chunk in chunks:
            for start in range(0, len(chunk), WRITE_BYTES_MAX):
                stream.blocking_write_and_flush(chunk[start : start + WRITE_BYTES_MAX])
    http.OutgoingBody.finish(body, None)
