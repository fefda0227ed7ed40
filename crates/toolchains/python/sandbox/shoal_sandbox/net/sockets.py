"""The class and the lookups of `_socket`. Those of the C library could not wait together with outgoing requests."""

import _socket
import errno
import os
from collections.abc import Buffer
from typing import Any, NoReturn

from ..patching import replace
from ..refusals import UPSTREAM, refused
from .channels import Connection, channels, deadline_after, error, register, release
from .listener import Listener, may_listen
from .tcp import Tcp, resolve

HOST_NAME = "localhost"
SERVICES = {"http": 80, "https": 443, "smtp": 25, "submission": 587, "imaps": 993, "postgresql": 5432}
CANNOT_LISTEN = "Permission denied: a sandbox cannot bind or listen; in an App, add `listen: {port: PORT}` to the component"
NO_FREE_PORT = "Permission denied: a sandbox cannot bind port 0; bind the port in the variable PORT"

# The C library lacks these names, and programs use them. `AF_UNIX` has the value of WASI, and the options have the values of Linux.
CONSTANTS = {"AF_UNIX": 3, "SO_LINGER": 13, "SO_REUSEPORT": 15, "SO_BROADCAST": 0x106}


class Socket:
    """What `socket.socket` is derived from."""

    __slots__ = ("_descriptor", "_family", "_options", "_proto", "_timeout", "_type")

    def __new__(cls, *_: Any, **__: Any) -> Any:
        """`ssl` makes sockets whose `__init__` may not run."""
        new = super().__new__(cls)
        new._descriptor = -1
        return new

    def __init__(self, family: int = -1, type: int = -1, proto: int = -1, fileno: int | None = None) -> None:
        self._family = _socket.AF_INET if family == -1 else family
        self._type = _socket.SOCK_STREAM if type == -1 else type & ~(_socket.SOCK_NONBLOCK | _socket.SOCK_CLOEXEC)
        self._proto = max(proto, 0)
        self._timeout = 0.0 if type > 0 and type & _socket.SOCK_NONBLOCK else _socket.getdefaulttimeout()
        self._options: dict[tuple[int, int], Any] = {}
        if self._type != _socket.SOCK_STREAM or self._family not in (_socket.AF_INET, _socket.AF_INET6):
            raise refused(error(errno.EPROTONOSUPPORT, f"Protocol not supported: a sandbox has only TCP; use TCP or HTTP, or {UPSTREAM}"))
        self._descriptor: int = register(Tcp()) if fileno is None else fileno

    family = property(lambda self: self._family)
    type = property(lambda self: self._type)
    proto = property(lambda self: self._proto)
    timeout = property(lambda self: self._timeout)

    @property
    def _connection(self) -> Connection:
        connection = channels.get(self._descriptor)
        if not isinstance(connection, Connection):
            raise error(errno.EBADF)
        return connection

    def _wait(self, for_writing: bool, deadline: float | None, flags: int = 0) -> Connection:
        connection = self._connection
        if self._timeout != 0 and not flags & _socket.MSG_DONTWAIT:
            connection.wait(for_writing, deadline)
        elif not (connection.is_writable() if for_writing else connection.is_readable()):
            raise error(errno.EAGAIN)
        return connection

    def connect(self, address: tuple[Any, ...]) -> None:
        connection = self._connection
        if not isinstance(connection, Tcp):
            raise error(errno.EISCONN)
        connection.connect(*getaddrinfo(address[0] or None, address[1], self._family)[0][4][:2])
        if self._timeout == 0:
            raise error(errno.EINPROGRESS)
        connection.wait(for_writing=True, deadline=deadline_after(self._timeout))
        if connection.failure:
            raise connection.failure

    def connect_ex(self, address: tuple[Any, ...]) -> int:
        try:
            Socket.connect(self, address)
        except _socket.gaierror:
            raise
        except OSError as failure:
            return failure.errno or errno.EAGAIN
        return 0

    def recv(self, length: int, flags: int = 0) -> bytes:
        if length < 0:
            raise ValueError("negative buffersize in recv")
        # A selector has usually read it already.
        if length and not flags and (connection := self._connection).received:
            return connection.take(length, keeps=False)
        deadline, data = deadline_after(self._timeout), b""
        while len(data) < length:
            piece = self._wait(False, deadline, flags).take(length - len(data), keeps=bool(flags & _socket.MSG_PEEK))
            data += piece
            if not piece or not flags & _socket.MSG_WAITALL:
                break
        return data

    def recv_into(self, buffer: Buffer, nbytes: int = 0, flags: int = 0) -> int:
        target = memoryview(buffer).cast("B")
        piece = Socket.recv(self, nbytes or len(target), flags)
        target[: len(piece)] = piece
        return len(piece)

    def recvfrom(self, length: int, flags: int = 0) -> tuple[bytes, None]:
        return Socket.recv(self, length, flags), None

    def sendto(self, data: Buffer, *flags_and_address: Any) -> int:
        """TCP ignores the address."""
        return Socket.send(self, data, *flags_and_address[:-1])

    def send(self, data: Buffer, flags: int = 0) -> int:
        view = memoryview(data).cast("B")
        return len(view) and (self._connection.try_send(view) or self._send(view, deadline_after(self._timeout), flags))

    def sendall(self, data: Buffer, flags: int = 0) -> None:
        rest, deadline = memoryview(data).cast("B"), deadline_after(self._timeout)
        while rest:
            rest = rest[self._send(rest, deadline, flags) :]

    def _send(self, data: memoryview, deadline: float | None, flags: int) -> int:
        sent = 0
        while data and not sent:
            sent = self._wait(True, deadline, flags).send(data)
        return sent

    def bind(self, address: tuple[Any, ...]) -> None:
        host, port = address[:2]
        # Libraries such as urllib3 bind port 0 to detect IPv6, so this refusal is not logged.
        if not port:
            raise error(errno.EACCES, NO_FREE_PORT if may_listen() else CANNOT_LISTEN)
        if not may_listen():
            raise refused(error(errno.EACCES, CANNOT_LISTEN))
        if not isinstance(connection := self._connection, Tcp) or connection.socket:
            raise error(errno.EINVAL)
        channels[self._descriptor] = Listener(getaddrinfo(host or None, port, self._family, flags=_socket.AI_PASSIVE)[0][4])

    @property
    def _listener(self) -> Listener:
        if isinstance(listener := self._connection, Listener):
            return listener
        raise error(errno.EINVAL) if may_listen() else refused(error(errno.EACCES, CANNOT_LISTEN))

    def listen(self, *_: object) -> None:
        self._listener.listen()

    def _accept(self) -> tuple[int, tuple[Any, ...]]:
        listener, deadline = self._listener, deadline_after(self._timeout)
        while not (accepted := listener.accept()):
            if self._timeout == 0:
                raise error(errno.EAGAIN)
            if listener.has_ended:
                raise error(errno.EINVAL, "Invalid argument: the node has closed the port, to stop the program")
            listener.wait(for_writing=False, deadline=deadline)
        return register(accepted), accepted.remote

    def setsockopt(self, level: int, option: int, value: Any, length: int = 0) -> None:
        """The node sets TCP_NODELAY itself, and chooses the sizes of buffers and the times of probes."""
        connection = self._connection
        self._options[level, option] = value
        if (level, option) == (_socket.SOL_SOCKET, _socket.SO_KEEPALIVE) and isinstance(connection, Tcp):
            connection.keep_alive(bool(value))

    def getsockopt(self, level: int, option: int, length: int = 0) -> Any:
        failure = self._connection.failure
        known = {_socket.SO_TYPE: self._type, _socket.SO_ERROR: failure.errno if failure else 0} if level == _socket.SOL_SOCKET else {}
        return known.get(option, self._options.get((level, option), 0))

    def settimeout(self, seconds: float | None) -> None:
        if seconds is not None and seconds < 0:
            raise ValueError("Timeout value out of range")
        self._timeout = None if seconds is None else float(seconds)

    def gettimeout(self) -> float | None:
        return self._timeout

    def setblocking(self, blocks: bool) -> None:
        self._timeout = None if blocks else 0.0

    def getblocking(self) -> bool:
        return self._timeout != 0

    def getpeername(self) -> tuple[Any, ...]:
        return self._connection.address(of_peer=True)

    def getsockname(self) -> tuple[Any, ...]:
        return self._connection.address(of_peer=False)

    def shutdown(self, how: int) -> None:
        self._connection.shutdown(how)

    def fileno(self) -> int:
        return self._descriptor

    def detach(self) -> int:
        descriptor, self._descriptor = self._descriptor, -1
        return descriptor

    def close(self) -> None:
        release(Socket.detach(self))

    __del__ = close


def getaddrinfo(
    host: str | bytes | None, port: str | bytes | int | None, family: int = 0, type: int = 0, proto: int = 0, flags: int = 0
) -> list[Any]:
    service = os.fsdecode(port) if isinstance(port, bytes) else str(port or 0)
    if not service.isdigit() and service not in SERVICES:
        raise _socket.gaierror(_socket.EAI_SERVICE, "Servname not supported for ai_socktype")
    number = SERVICES.get(service) or int(service)
    found: list[Any] = []
    name = "127.0.0.1" if host is None else os.fsdecode(host)
    # The address of a listener exists only in the sandbox, so it needs neither a lookup nor an `egress` rule.
    if flags & _socket.AI_PASSIVE and (host is None or name == HOST_NAME):
        any_address, loopback = ("::", "::1") if family == _socket.AF_INET6 else ("0.0.0.0", "127.0.0.1")
        name = loopback if host else any_address
    for address in resolve(name, looks_up=not flags & _socket.AI_NUMERICHOST):
        kind, place = (_socket.AF_INET6, (address, number, 0, 0)) if ":" in address else (_socket.AF_INET, (address, number))
        if family in (_socket.AF_UNSPEC, kind):
            found.append((kind, type or _socket.SOCK_STREAM, _socket.IPPROTO_TCP, "", place))
    if not found:
        raise _socket.gaierror(_socket.EAI_NONAME, "Name or service not known")
    return found


def gethostbyname_ex(host: str) -> tuple[str, list[str], list[str]]:
    addresses = ["127.0.0.1"] if host == HOST_NAME else [entry[4][0] for entry in getaddrinfo(host, 0, _socket.AF_INET)]
    return host, [], addresses


def reverse_lookup(*_: object) -> NoReturn:
    raise _socket.herror(1, "Unknown host: a sandbox cannot look up the name of an address")


def install() -> None:
    replace(_socket, socket=Socket, SocketType=Socket, close=release, getaddrinfo=getaddrinfo, **CONSTANTS)
    replace(_socket, gethostname=lambda: HOST_NAME, gethostbyname=lambda host: gethostbyname_ex(host)[2][0])
    replace(_socket, gethostbyname_ex=gethostbyname_ex, gethostbyaddr=reverse_lookup, getnameinfo=reverse_lookup)
