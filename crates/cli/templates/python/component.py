"""The entry of the component: passes each request to the WSGI application `app` of src/app.py."""

import encodings.idna  # noqa: F401 (frameworks load this codec late, and only the build can import)
import importlib
import io
import itertools
import os
import random
import sys
import traceback
from typing import Any
from urllib.parse import unquote

import host
from componentize_py_types import Ok
from wit_world import exports
from wit_world.imports import wasi_http_types as http

# Headers of one connection, which WASI refuses.
HOP_BY_HOP = {"connection", "keep-alive", "transfer-encoding", "upgrade"}


def import_app() -> Any:
    """The build has no settings, so a default such as a development secret would stay in the component. It fails instead."""
    kind, reads = type(os.environ), []
    original = kind.__getitem__

    def noted(environ: Any, name: str) -> Any:
        reader = next(frame for frame, _ in traceback.walk_stack(sys._getframe(1)) if not frame.f_code.co_filename.startswith("<frozen"))
        if reader.f_code.co_filename.startswith("/0/"):
            reads.append(f"src/{reader.f_code.co_filename[3:]}:{reader.f_lineno} reads {name}")
        return original(environ, name)

    kind.__getitem__ = noted
    try:
        return importlib.import_module("app").app
    finally:
        kind.__getitem__ = original
        if reads:
            raise RuntimeError(f"{', '.join(reads)} during the build, which has no settings: read it while a request is handled")


app = import_app()


class IncomingHandler(exports.IncomingHandler):
    def handle(self, request, response_out):
        # Every sandbox starts from the memory that the build saved.
        random.seed()
        try:
            status, fields, chunks = call(environ_of(request))
        except Exception:
            print(traceback.format_exc().replace('File "/0/', 'File "src/'), end="", file=sys.stderr, flush=True)
            status, fields, chunks = 500, http.Fields(), [b"Internal Server Error"]
        response = http.OutgoingResponse(fields)
        response.set_status_code(status)
        body = response.body()
        http.ResponseOutparam.set(response_out, Ok(response))
        host.write_body(body, chunks)
        sys.stdout.flush()


def call(environ):
    """Runs the application up to its first chunk, before which it must call `start_response`."""
    head, written = [], []

    def start_response(status, headers, exc_info=None):
        head[:] = int(status.split()[0]), [(name, value) for name, value in headers if name.lower() not in HOP_BY_HOP]
        return written.append

    chunks = closing(app(environ, start_response))
    first = next(chunks, b"")
    status, headers = head
    return status, host.to_fields(headers), itertools.chain(written, [first], chunks)


def closing(chunks):
    try:
        for chunk in chunks:
            yield chunk
    finally:
        if hasattr(chunks, "close"):
            chunks.close()


def environ_of(request):
    method = request.method()
    path, _, query = (request.path_with_query() or "/").partition("?")
    is_https = isinstance(request.scheme(), http.Scheme_Https)
    authority = request.authority() or "localhost"
    body = host.read_body(request.consume())
    environ = {}
    for name, value in host.from_fields(request.headers()):
        key = name.upper().replace("-", "_")
        # `x_user` must not pass for `x-user`, which a proxy may have set.
        if "_" not in name:
            key = key if key in ("CONTENT_TYPE", "CONTENT_LENGTH") else f"HTTP_{key}"
            separator = "; " if name == "cookie" else ", "
            environ[key] = environ[key] + separator + value if key in environ else value
    return environ | {
        "REQUEST_METHOD": method.value if isinstance(method, http.Method_Other) else type(method).__name__.removeprefix("Method_").upper(),
        "SCRIPT_NAME": "",
        "PATH_INFO": unquote(path, "latin-1"),
        "QUERY_STRING": query,
        "CONTENT_LENGTH": str(len(body)),
        "HTTP_HOST": authority,
        "SERVER_NAME": authority.rsplit(":", 1)[0],
        "SERVER_PORT": "443" if is_https else "80",
        "SERVER_PROTOCOL": "HTTP/1.1",
        "wsgi.version": (1, 0),
        "wsgi.url_scheme": "https" if is_https else "http",
        "wsgi.input": io.BytesIO(body),
        "wsgi.errors": sys.stderr,
        "wsgi.multithread": False,
        "wsgi.multiprocess": True,
        "wsgi.run_once": False,
    }
