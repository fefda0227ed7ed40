"""Name lookups and TCP connections of the node."""

import _socket
import contextlib
import errno
import functools
import ipaddress
import struct
from typing import Any

from componentize_py_types import Err
from wit_world.imports import instance_network, ip_name_lookup, network, tcp, tcp_create_socket
from wit_world.imports.network import ErrorCode
from wit_world.imports.poll import Pollable

from .channels import Connection, close_all, deadline_after, drop, error
from .streams import Input, Output

# How long `close` waits for a peer that does not read the last bytes.
LINGER_SECONDS = 5

NUMBERS = {
    ErrorCode.TIMEOUT: errno.ETIMEDOUT,
    ErrorCode.NEW_SOCKET_LIMIT: errno.EMFILE,
    ErrorCode.REMOTE_UNREACHABLE: errno.EHOSTUNREACH,
    ErrorCode.CONNECTION_REFUSED: errno.ECONNREFUSED,
    ErrorCode.CONNECTION_RESET: errno.ECONNRESET,
    ErrorCode.CONNECTION_ABORTED: errno.ECONNABORTED,
    ErrorCode.INVALID_ARGUMENT: errno.EINVAL,
    ErrorCode.INVALID_STATE: errno.ENOTCONN,
    ErrorCode.NOT_SUPPORTED: errno.EAFNOSUPPORT,
    ErrorCode.ADDRESS_NOT_BINDABLE: errno.EADDRNOTAVAIL,
}

the_network = functools.cache(instance_network.instance_network)


def drop_network() -> None:
    if the_network.cache_info().currsize:
        drop(the_network())
        the_network.cache_clear()


def socket_error(code: ErrorCode, host: str) -> OSError:
    if code == ErrorCode.ACCESS_DENIED:
        return error(errno.EACCES, f"Permission denied: no `tcp://` rule in `egress.allow` of the manifest allows {host}")
    if code == ErrorCode.TEMPORARY_RESOLVER_FAILURE:
        return _socket.gaierror(_socket.EAI_AGAIN, "Temporary failure in name resolution")
    if code in (ErrorCode.NAME_UNRESOLVABLE, ErrorCode.PERMANENT_RESOLVER_FAILURE):
        return _socket.gaierror(_socket.EAI_NONAME, "Name or service not known")
    return error(NUMBERS.get(code, errno.EIO))


def text_of(parts: tuple[int, ...]) -> str:
    return str(ipaddress.ip_address(bytes(parts) if len(parts) == 4 else struct.pack("!8H", *parts)))


def resolve(host: str, looks_up: bool) -> list[str]:
    with contextlib.suppress(ValueError):
        return [str(ipaddress.ip_address(host))]
    if not looks_up:
        return []
    addresses: list[str] = []
    try:
        with ip_name_lookup.resolve_addresses(the_network(), host) as lookup:
            with lookup.subscribe() as done:
                done.block()
            while address := lookup.resolve_next_address():
                addresses.append(text_of(address.value))
    except Err as failed:
        code = ErrorCode.NAME_UNRESOLVABLE if failed.value == ErrorCode.INVALID_ARGUMENT else failed.value
        raise socket_error(code, host) from None
    return addresses


def socket_address(host: str, port: int) -> network.IpSocketAddress:
    packed = ipaddress.ip_address(host).packed
    if len(packed) == 4:
        return network.IpSocketAddress_Ipv4(network.Ipv4SocketAddress(port, struct.unpack("4B", packed)))
    return network.IpSocketAddress_Ipv6(network.Ipv6SocketAddress(port, 0, struct.unpack("!8H", packed), 0))


def create_socket(host: str) -> tcp.TcpSocket:
    return tcp_create_socket.create_tcp_socket(network.IpAddressFamily.IPV6 if ":" in host else network.IpAddressFamily.IPV4)


def broken(cause: object) -> OSError:
    return error(errno.ECONNRESET if cause else errno.EPIPE)


class Tcp(Connection):
    def __init__(self) -> None:
        super().__init__()
        self.socket: tcp.TcpSocket | None = None
        self.connecting: Pollable | None = None
        self.input: Input | None = None
        self.output: Output | None = None
        self.peer = ""
        self.keeps_alive = False

    def connect(self, host: str, port: int) -> None:
        if self.socket:
            raise error(errno.EISCONN if self.input else errno.EALREADY)
        self.peer = f"{host}:{port}"
        try:
            self.socket = create_socket(host)
            self.keep_alive(self.keeps_alive)
            self.socket.start_connect(the_network(), socket_address(host, port))
        except Err as failed:
            raise socket_error(failed.value, self.peer) from None
        self.connecting = self.socket.subscribe()

    def keep_alive(self, enabled: bool) -> None:
        self.keeps_alive = enabled
        if self.socket and enabled:
            self.socket.set_keep_alive_enabled(enabled)

    def finish_connecting(self) -> None:
        if not (self.socket and self.connecting):
            return
        try:
            incoming, outgoing = self.socket.finish_connect()
            self.input, self.output = Input(incoming, broken), Output(outgoing, broken)
        except Err as failed:
            if failed.value == ErrorCode.WOULD_BLOCK:
                return
            self.failure = socket_error(failed.value, self.peer)
        drop(self.connecting)
        self.connecting = None

    def receive(self) -> None:
        self.finish_connecting()
        if not self.socket:
            raise error(errno.ENOTCONN)
        try:
            piece = self.input.read(blocks=False) if self.input else b""
        except OSError as failure:
            self.failure = failure
        else:
            self.has_ended = piece is None
            self.received += piece or b""

    def is_writable(self) -> bool:
        self.finish_connecting()
        return self.output.is_writable() if self.output else not self.connecting

    def send(self, data: memoryview) -> int:
        if not self.output:
            raise self.failure or error(errno.ENOTCONN)
        return self.output.write(data)

    def try_send(self, data: memoryview) -> int:
        """A write asks for its room anyway, so this saves a call of the host."""
        return self.output.write(data) if self.output else super().try_send(data)

    def pollables(self, for_writing: bool) -> list[Pollable]:
        stream = self.output if for_writing else self.input
        return stream.pollables(for_writing) if stream else [self.connecting] if self.connecting else []

    def address(self, of_peer: bool) -> tuple[Any, ...]:
        if not (self.socket and self.input):
            if of_peer:
                raise error(errno.ENOTCONN)
            return ("0.0.0.0", 0)
        try:
            found = (self.socket.remote_address() if of_peer else self.socket.local_address()).value
        except Err as failed:
            raise socket_error(failed.value, self.peer) from None
        host = text_of(found.address)
        return (host, found.port, 0, 0) if ":" in host else (host, found.port)

    def why_not_copyable(self) -> str | None:
        return f"the top level keeps a connection to {self.peer}; close it, or connect on first use" if self.socket else None

    def linger(self) -> None:
        if self.output:
            with contextlib.suppress(TimeoutError):
                self.output.wait(for_writing=True, deadline=deadline_after(LINGER_SECONDS))

    def shutdown(self, how: int) -> None:
        if not (self.socket and self.input):
            raise error(errno.ENOTCONN)
        self.linger()
        kinds = {_socket.SHUT_RD: tcp.ShutdownType.RECEIVE, _socket.SHUT_WR: tcp.ShutdownType.SEND}
        try:
            self.socket.shutdown(kinds.get(how, tcp.ShutdownType.BOTH))
        except Err as failed:
            raise socket_error(failed.value, self.peer) from None

    def close(self) -> None:
        self.linger()
        close_all(self.input, self.output)
        drop(self.connecting, self.socket)
        # A selector that still has this connection must not poll its dropped stream.
        self.has_ended = True
