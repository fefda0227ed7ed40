"""What lies behind the descriptor of a socket, and how a program waits for it."""

import errno
import itertools
import os
import select
import time
from collections.abc import Iterable
from typing import Any

from wit_world.imports import monotonic_clock, poll
from wit_world.imports.poll import Pollable

from .. import sampling
from ..patching import replace

# The most that one call of the host moves.
PIECE_BYTES = 1 << 16

# Files have the even ones.
FIRST_DESCRIPTOR = 1001

WAIT_SECONDS_MAX = 86_400


class Deadlock(RuntimeError):
    def __init__(self) -> None:
        super().__init__("the program waits for what cannot happen: a sandbox has one thread, and answers one request at a time")


def error(number: int, message: str | None = None) -> OSError:
    return OSError(number, message or os.strerror(number))


def drop(*resources: Any) -> None:
    """Gives resources back to the host, which wants children before their parents."""
    for resource in resources:
        if resource is not None:
            resource.__exit__(None, None, None)


class Channel:
    """No method blocks. `pollables` has those that end the wait for what is not ready."""

    def is_readable(self) -> bool:
        return False

    def is_writable(self) -> bool:
        return False

    def pollables(self, for_writing: bool) -> list[Pollable]:
        return []

    def close(self) -> None:
        """Drops its resources."""

    def why_not_copyable(self) -> str | None:
        """While the channel holds resources, which prevents preloading: the reason and the fix."""
        return None

    def wait(self, for_writing: bool, deadline: float | None) -> None:
        while not (self.is_writable() if for_writing else self.is_readable()):
            if not sleep(self.pollables(for_writing), deadline):
                raise TimeoutError("timed out")


def close_all(*streams: Channel | None) -> None:
    for stream in filter(None, streams):
        stream.close()


class Connection(Channel):
    """Bytes in both directions. It counts as ready when a call would end at once, also with an error."""

    def __init__(self) -> None:
        self.received = bytearray()
        self.has_ended = False
        self.failure: OSError | None = None

    def receive(self) -> None:
        """Adds what has arrived to `received`."""

    def send(self, data: memoryview) -> int:
        raise NotImplementedError

    def try_send(self, data: memoryview) -> int:
        """0 if it would have to wait."""
        return self.send(data) if self.is_writable() else 0

    def shutdown(self, how: int) -> None:
        self.close()

    def address(self, of_peer: bool) -> tuple[Any, ...]:
        raise NotImplementedError

    def is_readable(self) -> bool:
        if not (self.received or self.has_ended or self.failure):
            self.receive()
        return bool(self.received or self.has_ended or self.failure)

    def take(self, length: int, keeps: bool) -> bytes:
        if self.failure and not self.received:
            raise self.failure.with_traceback(None)
        piece = bytes(self.received[:length])
        if not keeps:
            del self.received[:length]
        return piece


# This table keeps the resources from the garbage collector, which would drop them in any order.
channels: dict[int, Channel] = {}
numbers = itertools.count(FIRST_DESCRIPTOR, 2)


def register(channel: Channel) -> int:
    descriptor = next(numbers)
    channels[descriptor] = channel
    return descriptor


def release(descriptor: int) -> None:
    if channel := channels.pop(descriptor, None):
        channel.close()


def deadline_after(seconds: float | None) -> float | None:
    return None if seconds is None else time.monotonic() + seconds


def wait_for(pollables: list[Pollable]) -> list[int]:
    """The positions of those that are ready."""
    positions = poll.poll(pollables)
    sampling.resume()
    return positions


def sleep(pollables: list[Pollable], deadline: float | None) -> bool:
    """Until one of them is ready or the deadline comes. False if it had passed before."""
    if deadline is None:
        if not pollables:
            raise Deadlock
        wait_for(pollables)
        return True
    left = deadline - time.monotonic()
    if left <= 0:
        return False
    with monotonic_clock.subscribe_duration(int(min(left, WAIT_SECONDS_MAX) * 1e9) + 1) as timer:
        wait_for([*pollables, timer])
    return True


def channel_of(file: Any) -> Channel:
    descriptor = file if isinstance(file, int) else file.fileno()
    if descriptor < 0:
        raise ValueError("file descriptor cannot be a negative integer (-1)")
    if descriptor not in channels:
        raise error(errno.EBADF)
    return channels[descriptor]


def select_ready(
    readers: Iterable[Any], writers: Iterable[Any], _: Iterable[Any], timeout: float | None = None
) -> tuple[list[Any], list[Any], list[Any]]:
    reading = [(file, channel_of(file)) for file in readers]
    writing = [(file, channel_of(file)) for file in writers]
    deadline = deadline_after(timeout)
    while True:
        readable = [file for file, channel in reading if channel.is_readable()]
        writable = [file for file, channel in writing if channel.is_writable()]
        if readable or writable:
            return readable, writable, []
        pollables = [pollable for _, channel in reading for pollable in channel.pollables(for_writing=False)]
        pollables += [pollable for _, channel in writing for pollable in channel.pollables(for_writing=True)]
        if not sleep(pollables, deadline):
            return [], [], []


def install() -> None:
    replace(select, select=select_ready)
    # Libraries then use `select`, as on Windows.
    del select.poll
