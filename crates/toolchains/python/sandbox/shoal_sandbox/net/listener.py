"""The listening sockets of a program with `listen`, and their connections. They exist only in the memory of the node."""

import errno
import os
from collections.abc import Callable
from typing import Any, ClassVar

from componentize_py_types import Err
from wit_world.imports import tcp
from wit_world.imports.network import ErrorCode
from wit_world.imports.poll import Pollable

from .channels import Connection, drop, error
from .streams import Input, Output
from .tcp import Tcp, broken, create_socket, socket_address, socket_error, the_network

# The node sets it for a component with `listen`.
LISTEN_VARIABLE = "SHOAL_LISTEN"


def may_listen() -> bool:
    return LISTEN_VARIABLE in os.environ


class Accepted(Tcp):
    def __init__(self, socket: tcp.TcpSocket, incoming: Input, outgoing: Output, local: tuple[Any, ...]) -> None:
        super().__init__()
        self.socket, self.input, self.output = socket, incoming, outgoing
        # Servers ask several times for each connection.
        self.local, self.remote = local, super().address(of_peer=True)
        self.peer = self.remote[0]

    def address(self, of_peer: bool) -> tuple[Any, ...]:
        return self.remote if of_peer else self.local

    def linger(self) -> None:
        """The node delivers the last bytes after `close`, so a slow client does not block the program."""


class Listener(Connection):
    """It is readable when it has a connection, and once more when the node has closed the port."""

    has_listened: ClassVar[bool] = False
    # Called once, when the first listener finds the port closed.
    on_stop: ClassVar[list[Callable[[], None]]] = []

    def __init__(self, local: tuple[Any, ...]) -> None:
        super().__init__()
        self.local = local
        self.socket: tcp.TcpSocket | None = None
        self.pollable: Pollable | None = None

    def listen(self) -> None:
        if self.socket:
            return
        host, port = self.local[:2]
        try:
            self.socket = create_socket(host)
            self.socket.start_bind(the_network(), socket_address(host, port))
            self.socket.finish_bind()
            self.socket.start_listen()
            self.socket.finish_listen()
        except Err as failed:
            raise socket_error(failed.value, f"{host}:{port}") from None
        self.pollable = self.socket.subscribe()
        Listener.has_listened = True

    def accept(self) -> Accepted | None:
        """None if no connection waits."""
        if not self.socket:
            raise error(errno.EINVAL)
        try:
            socket, incoming, outgoing = self.socket.accept()
            return Accepted(socket, Input(incoming, broken), Output(outgoing, broken), self.local)
        except Err as failed:
            code = failed.value
        if code == ErrorCode.INVALID_ARGUMENT:
            self.has_ended = True
            while Listener.on_stop:
                Listener.on_stop.pop()()
        elif code != ErrorCode.WOULD_BLOCK:
            raise socket_error(code, self.local[0])
        return None

    def is_readable(self) -> bool:
        return any(pollable.ready() for pollable in self.pollables(for_writing=False))

    def pollables(self, for_writing: bool) -> list[Pollable]:
        return [self.pollable] if self.pollable and not (for_writing or self.has_ended) else []

    def address(self, of_peer: bool) -> tuple[Any, ...]:
        if of_peer:
            raise error(errno.ENOTCONN)
        return self.local

    def why_not_copyable(self) -> str | None:
        return f"the top level listens on port {self.local[1]}; remove `--preload`" if self.socket else None

    def close(self) -> None:
        drop(self.pollable, self.socket)
        self.pollable = self.socket = None
