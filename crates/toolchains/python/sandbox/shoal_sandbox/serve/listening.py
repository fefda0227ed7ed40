"""Adapts servers to a sandbox with `listen`, and serves an ASGI application with the uvicorn of the project."""

import asyncio
import functools
import importlib
import inspect
import os
import re
import selectors
import socket
import sys
from http.server import BaseHTTPRequestHandler
from typing import Any

from .. import signals, threads
from ..net.listener import Listener
from ..net.selector import Selector
from ..patching import after_import, replace
from . import django_safety
from .debugging import NO_DEBUG_PAGE, NO_RELOADER, warn_of_ignored

# The peers of all accepted connections. Only the gateway can be behind them.
GATEWAY_ADDRESSES = "240.0.0.1,100::1"

NO_UVICORN = (
    "with `listen`, an ASGI application needs uvicorn: add `uvicorn` and `websockets` to the packages of the project, "
    "or `--with uvicorn --with websockets` to `build.command`; for a WSGI application, remove `listen`"
)

# The node allows 10 s after SIGTERM. uvicorn then still has time to log the tasks that it cancels, and to end the lifespan.
GRACEFUL_SHUTDOWN_SECONDS = 8

INFORMATIONAL = re.compile(rb"HTTP/\S+ 1")

BELOW_LOCALHOST = re.compile(r"([a-z\d-]+\.)+localhost(:\d+)?", re.ASCII | re.IGNORECASE)


def install() -> None:
    """Call it before the top level of the program runs."""
    os.environ.setdefault("FORWARDED_ALLOW_IPS", GATEWAY_ADDRESSES)
    signals.install()
    Listener.on_stop.append(signals.terminate)
    threads.adapt_to_concurrent_requests()
    django_safety.check_in_handlers()
    replace(selectors, DefaultSelector=Selector)
    replace(socket.socket, set_inheritable=lambda *_: None)
    threading_server = importlib.import_module("socketserver").ThreadingMixIn
    # The connections of `ThreadingHTTPServer` and of Flask's server are handled in turn.
    replace(threading_server, process_request=lambda server, *connection: server.process_request_thread(*connection))
    adapt_http_server()
    after_import("uvicorn.config")(adapt_uvicorn)
    after_import("werkzeug.serving")(adapt_werkzeug)
    after_import("quart.app")(adapt_quart)
    after_import("tornado.web")(adapt_tornado)
    after_import("aiohttp.web_protocol")(adapt_aiohttp)
    after_import("mcp.server.transport_security")(adapt_mcp)


class Uvicorn:
    """Create it before the program is imported, so that the program can change uvicorn's loggers."""

    def __init__(self) -> None:
        try:
            self.module = importlib.import_module("uvicorn")
        except ModuleNotFoundError as missing:
            if missing.name != "uvicorn":
                raise
            sys.exit(NO_UVICORN)
        # The gateway has the access log.
        self.config = self.module.Config(None, host="0.0.0.0", port=int(os.environ["PORT"]), access_log=False, server_header=False)

    def load(self, application: Any) -> None:
        self.config.app = application
        self.config.load()

    def serve(self, loop: asyncio.AbstractEventLoop) -> None:
        server = self.module.Server(self.config)
        loop.run_until_complete(server.serve())
        if not server.started:
            sys.exit(1)


def adapt_http_server() -> None:
    """A connection carries one request.

    Otherwise the only thread would wait for the next request while the client is still busy with the last one, and a body that the handler
    has not read would become the start of another client's request.
    """
    standard = BaseHTTPRequestHandler.end_headers

    def end_headers(handler: Any) -> None:
        head = getattr(handler, "_headers_buffer", None)
        if head and not getattr(handler, "close_connection", True) and not INFORMATIONAL.match(head[0]):
            handler.send_header("Connection", "close")
        standard(handler)

    replace(BaseHTTPRequestHandler, end_headers=end_headers)


def adapt_uvicorn(module: Any) -> None:
    standard = module.Config.__init__

    @functools.wraps(standard)
    def create(config: Any, *arguments: Any, **options: Any) -> None:
        if options.pop("reload", False):
            warn_of_ignored("uvicorn's `reload`", NO_RELOADER)
        standard(config, *arguments, **options)
        if getattr(config, "timeout_graceful_shutdown", None) is None:
            config.timeout_graceful_shutdown = GRACEFUL_SHUTDOWN_SECONDS
        if config.workers > 1:
            warn_of_ignored("uvicorn's `workers`", "a sandbox has one process; set `reuse.sandboxes`")
            config.workers = 1

    replace(module.Config, __init__=create)


def adapt_werkzeug(serving: Any) -> None:
    standard = serving.run_simple

    @functools.wraps(standard)
    def run_simple(*arguments: Any, **options: Any) -> None:
        if options.pop("use_reloader", False):
            warn_of_ignored("Werkzeug's reloader", NO_RELOADER)
        if options.pop("use_debugger", False):
            warn_of_ignored("Werkzeug's debugger", NO_DEBUG_PAGE)
        standard(*arguments, **options)

    # The standard functions need UDP and a lookup of `localhost`.
    replace(serving, get_interface_ip=lambda _: "127.0.0.1", get_sockaddr=lambda host, port, _: (host, port))
    serving.run_simple = run_simple


def adapt_quart(module: Any) -> None:
    standard_run = module.Quart.run

    @functools.wraps(standard_run)
    def run(*arguments: Any, **options: Any) -> None:
        call = inspect.signature(standard_run).bind(*arguments, **options)
        if call.arguments.get("use_reloader", True):
            warn_of_ignored("Quart's reloader", NO_RELOADER)
        call.arguments["use_reloader"] = False
        standard_run(*call.args, **call.kwargs)

    replace(module.Quart, run=run)


def adapt_tornado(web: Any) -> None:
    standard = web.Application.__init__

    @functools.wraps(standard)
    def create(*arguments: Any, **settings: Any) -> None:
        for name, reason in (("autoreload", NO_RELOADER), ("serve_traceback", NO_DEBUG_PAGE)):
            if settings.get(name, settings.get("debug")):
                warn_of_ignored(f"Tornado's `{name}`", reason)
                settings[name] = False
        standard(*arguments, **settings)

    replace(web.Application, __init__=create)


def adapt_aiohttp(protocol: Any) -> None:
    standard = protocol.RequestHandler.__init__

    @functools.wraps(standard)
    def create(*arguments: Any, **options: Any) -> None:
        if options.pop("debug", False):
            warn_of_ignored("aiohttp's debug page", NO_DEBUG_PAGE)
        standard(*arguments, **options)

    replace(protocol.RequestHandler, __init__=create)


def adapt_mcp(security: Any) -> None:
    """By default the SDK accepts only the host `localhost`, against DNS rebinding. No DNS server can rebind `NAME.localhost` either."""
    standard = security.TransportSecurityMiddleware._validate_host

    def validate_host(middleware: Any, host: str | None) -> bool:
        is_local = "localhost:*" in middleware.settings.allowed_hosts and BELOW_LOCALHOST.fullmatch(host or "")
        return bool(is_local or standard(middleware, host))

    replace(security.TransportSecurityMiddleware, _validate_host=validate_host)
