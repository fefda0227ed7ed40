"""The files and sockets of the sandbox for extension modules, whose calls of the C library arrive here.

The caller is `c/system.c` of the recipe for packages. It turns an `OSError` into `errno`, and keeps the message for `strerror_r`.
"""

import _socket
import errno
import os
import stat
from typing import Any

from .net import channels
from .net.sockets import Socket, getaddrinfo
from .patching import after_import, replace

READABLE, WRITABLE, INVALID = 1, 2, 4

sockets: dict[int, Socket] = {}


def socket_of(descriptor: int) -> Socket:
    if descriptor not in sockets:
        raise channels.error(errno.EBADF)
    return sockets[descriptor]


def socket(family: int, kind: int) -> int:
    created = Socket(family, kind)
    created.setblocking(not kind & _socket.SOCK_NONBLOCK)
    sockets[created.fileno()] = created
    return created.fileno()


def connect(descriptor: int, host: str, port: int) -> None:
    socket_of(descriptor).connect((host, port))


def send(descriptor: int, data: bytes, flags: int) -> int:
    return socket_of(descriptor).send(data, flags)


def recv(descriptor: int, length: int, flags: int) -> bytes:
    return socket_of(descriptor).recv(length, flags)


def set_option(descriptor: int, level: int, option: int, value: int) -> None:
    socket_of(descriptor).setsockopt(level, option, value)


def get_option(descriptor: int, level: int, option: int) -> Any:
    """The pending error is raised, so that its message is kept."""
    found = socket_of(descriptor)
    if (level, option) == (_socket.SOL_SOCKET, _socket.SO_ERROR) and (failure := found._connection.failure):
        raise failure.with_traceback(None)
    return found.getsockopt(level, option)


def local_address(descriptor: int) -> tuple[Any, ...]:
    return socket_of(descriptor).getsockname()[:2]


def addresses(host: str | None, service: str | None, family: int, flags: int) -> list[tuple[str, int]]:
    return [entry[4][:2] for entry in getaddrinfo(host, service, family, flags=flags)]


def poll(wanted: list[tuple[int, int]], milliseconds: int) -> list[int]:
    """For each descriptor and its events, the events that have occurred. A negative descriptor is ignored."""
    invalid = {descriptor for descriptor, _ in wanted if descriptor >= 0 and descriptor not in channels.channels}
    valid = [(descriptor, events) for descriptor, events in wanted if descriptor in channels.channels]
    readers, writers = ([descriptor for descriptor, events in valid if events & event] for event in (READABLE, WRITABLE))
    timeout = 0 if invalid else None if milliseconds < 0 else milliseconds / 1000
    readable, writable, _ = channels.select_ready(readers, writers, [], timeout)
    return [events & (READABLE * (at in readable) | WRITABLE * (at in writable)) | INVALID * (at in invalid) for at, events in wanted]


def open_file(path: bytes, flags: int, mode: int) -> int:
    return os.open(os.fsdecode(path), flags, mode)


def read(descriptor: int, length: int) -> bytes:
    return recv(descriptor, length, 0) if descriptor in sockets else os.read(descriptor, length)


def write(descriptor: int, data: bytes) -> int:
    return send(descriptor, data, 0) if descriptor in sockets else os.write(descriptor, data)


def seek(descriptor: int, offset: int, whence: int) -> int:
    return os.lseek(descriptor, offset, whence)


def duplicate(descriptor: int) -> int:
    return os.dup(descriptor)


def close(descriptor: int) -> None:
    if descriptor in sockets:
        sockets.pop(descriptor).close()
    else:
        os.close(descriptor)


def status(file: bytes | int) -> tuple[int, int]:
    """The mode and the size. A sandbox has no other users, and libpq refuses a key that other users could read."""
    found = os.fstat(file) if isinstance(file, int) else os.stat(os.fsdecode(file))
    return found.st_mode & ~(stat.S_IRWXG | stat.S_IRWXO), found.st_size


@after_import("argon2._utils")
def allow_parallelism(utils: Any) -> None:
    """argon2-cffi would change its default parameters on WebAssembly, and refuse others. Here the lanes are computed in turn."""
    replace(utils, _is_wasm=lambda: False)
