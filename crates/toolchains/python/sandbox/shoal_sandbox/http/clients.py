"""Gives the HTTP clients a relay in place of a socket.

A request that needs more than the node does, such as a proxy or a certificate of its own, keeps its socket and needs a `tcp://` rule.
"""

import asyncio
import contextlib
import socket
import ssl
import sys
import urllib.error
from collections.abc import Iterator
from typing import Any

from ..net.tls import is_ordinary, is_public_roots
from ..patching import after_import, replace
from . import relay


def has_own_way(connection: object, base: type, *methods: str) -> bool:
    """Whether the program connects in its own way, as for a SOCKS proxy or to check an address. A relay would go around that."""
    return any(getattr(type(connection), name, None) is not getattr(base, name, None) for name in methods)


def is_part_of(library: str, value: object) -> bool:
    return type(value).__module__.partition(".")[0] == library


def is_before_sending(failure: BaseException | None) -> bool:
    """The node connects once it has the request, so a library learns of that failure where it expects the response."""
    return getattr(failure, "is_before_sending", False)


@after_import("http.client")
def adapt_http_client(client: Any) -> None:
    def adapt(kind: Any, scheme: str) -> None:
        with_socket = kind.connect

        def connect(self: Any) -> None:
            is_plain = scheme == "http" and isinstance(self, client.HTTPSConnection)
            context = getattr(self, "_context", None)
            is_indirect = self._tunnel_host or self._is_for_proxy or self._create_connection is not socket.create_connection
            if is_plain or is_indirect or not is_ordinary(context) or (context and not context.check_hostname):
                with_socket(self)
            else:
                self.sock = relay.connect(scheme, self.host, self.port, self.timeout)

        kind.connect = connect

    put_request = client.HTTPConnection.putrequest

    def putrequest(self: Any, method: str, url: str, *arguments: Any, **options: Any) -> None:
        self._is_for_proxy = bool(url) and url.lower().startswith(("http://", "https://"))
        put_request(self, method, url, *arguments, **options)

    replace(client.HTTPConnection, putrequest=putrequest, _is_for_proxy=False)
    adapt(client.HTTPConnection, "http")
    adapt(client.HTTPSConnection, "https")


@after_import("urllib.request")
def adapt_urllib(request: Any) -> None:
    do_open = request.AbstractHTTPHandler.do_open

    def open_url(*arguments: Any, **options: Any) -> Any:
        try:
            return do_open(*arguments, **options)
        except OSError as failure:
            if is_before_sending(failure):
                raise urllib.error.URLError(failure) from None
            raise

    request.AbstractHTTPHandler.do_open = open_url


def urllib3_needs_socket(connection: Any) -> bool:
    own = ("proxy", "_tunnel_host", "cert_file", "ca_cert_dir", "ca_cert_data", "assert_fingerprint", "server_hostname")
    return (
        any(getattr(connection, name, None) for name in own)
        or getattr(connection, "assert_hostname", None) is not None
        or getattr(connection, "cert_reqs", None) not in (None, "CERT_REQUIRED", "REQUIRED", ssl.CERT_REQUIRED)
        or not is_public_roots(getattr(connection, "ca_certs", None) or "/python/cacert.pem")
        or not is_ordinary(getattr(connection, "ssl_context", None))
    )


@after_import("urllib3.connection")
def adapt_urllib3(module: Any) -> None:
    errors = sys.modules["urllib3.exceptions"]
    get_response = module.HTTPConnection.getresponse

    def adapt(kind: Any, scheme: str) -> None:
        with_socket = kind.connect

        def connect(self: Any) -> None:
            if urllib3_needs_socket(self) or has_own_way(self, module.HTTPConnection, "_new_conn"):
                with_socket(self)
            else:
                self.sock = relay.connect(scheme, self.host, self.port, self.timeout)
                self.is_verified = scheme == "https"

        kind.connect = connect

    def getresponse(self: Any, *arguments: Any, **options: Any) -> Any:
        try:
            return get_response(self, *arguments, **options)
        except OSError as failure:
            if not is_before_sending(failure) or isinstance(failure, ssl.SSLError):
                raise
            kind = errors.ConnectTimeoutError if isinstance(failure, TimeoutError) else errors.NewConnectionError
            raise kind(self, f"Failed to establish a new connection: {failure}") from failure

    adapt(module.HTTPConnection, "http")
    adapt(module.HTTPSConnection, "https")
    module.HTTPConnection.getresponse = getresponse


class CoreStream:
    """A network stream of httpcore, on which httpx stands."""

    def __init__(self, core: Any, connection: socket.socket) -> None:
        self.core = core
        self.connection = connection

    @contextlib.contextmanager
    def errors_of(self, step: str) -> Iterator[None]:
        try:
            yield
        except OSError as failure:
            name = ("Connect" if is_before_sending(failure) else step) + ("Timeout" if isinstance(failure, TimeoutError) else "Error")
            raise getattr(self.core, name)(str(failure)) from failure

    def get_extra_info(self, name: str) -> Any:
        return {"socket": self.connection, "server_addr": self.connection.getpeername()}.get(name)


class BlockingStream(CoreStream):
    def read(self, max_bytes: int, timeout: float | None = None) -> bytes:
        with self.errors_of("Read"):
            self.connection.settimeout(timeout)
            return self.connection.recv(max_bytes)

    def write(self, buffer: bytes, timeout: float | None = None) -> None:
        with self.errors_of("Write"):
            self.connection.settimeout(timeout)
            self.connection.sendall(buffer)

    def close(self) -> None:
        self.connection.close()


class AsyncStream(CoreStream):
    async def read(self, max_bytes: int, timeout: float | None = None) -> bytes:
        with self.errors_of("Read"):
            return await asyncio.wait_for(asyncio.get_running_loop().sock_recv(self.connection, max_bytes), timeout)

    async def write(self, buffer: bytes, timeout: float | None = None) -> None:
        with self.errors_of("Write"):
            await asyncio.wait_for(asyncio.get_running_loop().sock_sendall(self.connection, buffer), timeout)

    async def aclose(self) -> None:
        self.connection.close()


def core_relay(connection: Any, request: Any) -> socket.socket | None:
    origin, context = connection._origin, connection._ssl_context
    scheme = origin.scheme.decode()
    is_direct = request.url.target.startswith(b"/") and not connection._uds and "sni_hostname" not in request.extensions
    is_direct = is_direct and is_part_of(type(request).__module__.partition(".")[0], connection._network_backend)
    is_upgrade = any(name.lower() == b"upgrade" for name, _ in request.headers)
    is_usual = scheme == "http" or (scheme == "https" and is_ordinary(context) and (not context or context.check_hostname))
    return (
        relay.connect(scheme, origin.host.decode(), origin.port, 0)
        if is_direct and is_usual and connection._http1 and not is_upgrade
        else None
    )


@after_import("httpcore", "httpcore2")
def adapt_httpcore(core: Any) -> None:
    blocking, concurrent = core.HTTPConnection._connect, core.AsyncHTTPConnection._connect

    def connect(self: Any, request: Any) -> Any:
        connection = core_relay(self, request)
        return BlockingStream(core, connection) if connection else blocking(self, request)

    async def connect_async(self: Any, request: Any) -> Any:
        connection = core_relay(self, request)
        return AsyncStream(core, connection) if connection else await concurrent(self, request)

    replace(core.HTTPConnection, _connect=connect)
    replace(core.AsyncHTTPConnection, _connect=connect_async)


@after_import("aiohttp.client")
def adapt_aiohttp(client: Any) -> None:
    with_socket, start = client.TCPConnector._create_connection, client.ClientResponse.start

    async def create_connection(self: Any, request: Any, *arguments: Any) -> Any:
        is_usual = not request.is_ssl() or (is_ordinary(self._get_ssl_context(request)) and not self._get_fingerprint(request))
        is_own = has_own_way(self, client.TCPConnector, "_wrap_create_connection", "_create_direct_connection", "_resolve_host")
        if is_own or not is_part_of("aiohttp", self._resolver) or request.proxy or "upgrade" in request.headers or not is_usual:
            return await with_socket(self, request, *arguments)
        connection = relay.connect("https" if request.is_ssl() else "http", request.url.raw_host, request.url.port, 0)
        return (await asyncio.get_running_loop().create_connection(self._factory, sock=connection))[1]

    async def start_response(self: Any, connection: Any) -> Any:
        try:
            return await start(self, connection)
        except client.ClientOSError as failure:
            if is_before_sending(failure.__cause__):
                raise client.ClientConnectorError(connection._key, failure.__cause__) from failure.__cause__
            raise

    replace(client.TCPConnector, _create_connection=create_connection)
    replace(client.ClientResponse, start=start_response)
