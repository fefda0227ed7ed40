"""Calls an application of WSGI (PEP 3333), as a synchronous worker of gunicorn does."""

import io
import sys
from collections.abc import Buffer, Callable
from typing import Any
from urllib.parse import unquote

from .exchange import Exchange


class RequestBody(io.RawIOBase):
    def __init__(self, exchange: Exchange) -> None:
        self.exchange = exchange
        self.rest = memoryview(b"")

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Buffer) -> int:
        target = memoryview(buffer)
        while not self.rest:
            if self.closed or (piece := self.exchange.body().read(blocks=True)) is None:
                return 0
            self.rest = memoryview(piece)
        piece_of_rest, self.rest = self.rest[: len(target)], self.rest[len(target) :]
        target[: len(piece_of_rest)] = piece_of_rest
        return len(piece_of_rest)


class Response:
    def __init__(self, exchange: Exchange) -> None:
        self.exchange = exchange
        self.head: tuple[str, list[tuple[str, str]]] | None = None

    def start_response(self, status: str, headers: list[tuple[str, str]], exc_info: Any = None) -> Callable[[bytes], None]:
        if exc_info and self.exchange.has_answered:
            raise exc_info[1].with_traceback(exc_info[2])
        self.head = status, headers
        return self.write

    def write(self, data: bytes) -> None:
        if not isinstance(data, Buffer):
            raise TypeError(f"a response consists of bytes, not of {type(data).__name__}")
        if not self.exchange.has_answered:
            if not self.head:
                raise RuntimeError("the application has not called start_response")
            status, headers = self.head
            self.exchange.start(int(status[:3]), [(name, value.encode("latin-1")) for name, value in headers])
        if data and self.exchange.outgoing:
            self.exchange.outgoing.write_all(data)


def environ_of(exchange: Exchange, body: RequestBody) -> dict[str, Any]:
    host, port = exchange.server()
    # WSGI has one character for each byte, also where a client has not escaped them.
    path, query = (text.encode().decode("latin-1") for text in (exchange.path, exchange.query))
    environ: dict[str, Any] = {
        "REQUEST_METHOD": exchange.method,
        "SCRIPT_NAME": "",
        "PATH_INFO": unquote(path, "latin-1"),
        "QUERY_STRING": query,
        "RAW_URI": f"{path}?{query}" if query else path,
        "REMOTE_ADDR": exchange.client(),
        "SERVER_NAME": host,
        "SERVER_PORT": str(port),
        "SERVER_PROTOCOL": "HTTP/1.1",
        "wsgi.version": (1, 0),
        "wsgi.url_scheme": exchange.scheme,
        "wsgi.input": io.BufferedReader(body, 1 << 13),
        "wsgi.input_terminated": True,
        "wsgi.errors": sys.stderr,
        "wsgi.multithread": False,
        "wsgi.multiprocess": True,
        "wsgi.run_once": False,
    }
    for name, value in exchange.headers:
        # `x_user` must not pass for `x-user`, which a proxy may have set.
        if "_" not in name:
            key = ("" if name in ("content-type", "content-length") else "HTTP_") + name.upper().replace("-", "_")
            earlier = environ[key] + ("; " if name == "cookie" else ",") if key in environ else ""
            environ[key] = earlier + value.decode("latin-1")
    environ["HTTP_HOST"] = exchange.authority
    # Django takes a body without a length for an empty one. The route's `maxBody` bounds it.
    if "CONTENT_LENGTH" not in environ and exchange.method not in ("GET", "HEAD") and (content := body.readall()):
        environ |= {"wsgi.input": io.BytesIO(content), "CONTENT_LENGTH": str(len(content))}
    return environ


def call(application: Any, exchange: Exchange) -> None:
    response = Response(exchange)
    with RequestBody(exchange) as body:
        pieces = application(environ_of(exchange, body), response.start_response)
        try:
            for piece in filter(None, pieces):
                response.write(piece)
            response.write(b"")
            exchange.finish()
        finally:
            if hasattr(pieces, "close"):
                pieces.close()
