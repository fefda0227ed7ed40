"""The selector of a program with `listen`, which may have hundreds of idle sockets. `select` would call the host for each."""

import selectors
import time
from typing import Any

from wit_world.imports import monotonic_clock
from wit_world.imports.poll import Pollable

from .channels import WAIT_SECONDS_MAX, channel_of, channels, deadline_after, select_ready, wait_for
from .tcp import Tcp

# Up to this many connections, reading each is cheaper than a `poll` that does not wait.
FEW_CONNECTIONS = 4

# A loop that has work ready does not wait, and needs several rounds for one request. It polls its connections again after this time
# for each connection, so that polling takes a bounded share of the CPU.
POLL_PAUSE_SECONDS = 20e-6


class Selector(selectors.SelectSelector):
    """Waits for all established connections with one call of the host, and then reads only those that are ready."""

    _readers: set[int]

    def __init__(self) -> None:
        super().__init__()
        self.connections: dict[int, Tcp] = {}
        self.pollables: dict[int, Pollable] = {}
        self.next_poll_at = 0.0

    def register(self, fileobj: Any, events: int, data: Any = None) -> selectors.SelectorKey:
        key = super().register(fileobj, events, data)
        channel = channels.get(key.fd)
        if events & selectors.EVENT_READ and isinstance(channel, Tcp) and channel.input:
            self._readers.discard(key.fd)
            self.connections[key.fd] = channel
            self.pollables[key.fd] = channel.input.pollables(for_writing=False)[0]
        return key

    def unregister(self, fileobj: Any) -> selectors.SelectorKey:
        key = super().unregister(fileobj)
        self.connections.pop(key.fd, None)
        self.pollables.pop(key.fd, None)
        return key

    def _select(self, readers: set[int], writers: set[int], _: object, timeout: float | None) -> tuple[list[int], list[int], list[int]]:
        if not self.connections:
            return select_ready(readers, writers, [], timeout)
        deadline = deadline_after(timeout)
        while True:
            readable, writable, _ = select_ready(readers, writers, [], 0)
            left = WAIT_SECONDS_MAX if deadline is None else min(deadline - time.monotonic(), WAIT_SECONDS_MAX)
            if readable or writable or left <= 0:
                return readable + self.ready_now(), writable, []
            others = [pollable for descriptor in readers for pollable in channel_of(descriptor).pollables(for_writing=False)]
            others += [pollable for descriptor in writers for pollable in channel_of(descriptor).pollables(for_writing=True)]
            if found := self.poll(others, left):
                return found, [], []

    def ready_now(self) -> list[int]:
        if len(self.connections) <= FEW_CONNECTIONS:
            return [descriptor for descriptor, connection in self.connections.items() if connection.is_readable()]
        return self.poll([], 0) if time.monotonic() >= self.next_poll_at else []

    def poll(self, others: list[Pollable], seconds: float) -> list[int]:
        """The readable connections. Waits for at most `seconds`, and not beyond the readiness of one of `others`."""
        buffered = [descriptor for descriptor, one in self.connections.items() if one.received or one.has_ended or one.failure]
        watched = self.pollables.copy()
        for descriptor in buffered:
            del watched[descriptor]
        with monotonic_clock.subscribe_duration(0 if buffered else int(seconds * 1e9)) as timer:
            positions = wait_for([*watched.values(), *others, timer])
        descriptors = list(watched)
        self.next_poll_at = time.monotonic() + POLL_PAUSE_SECONDS * len(descriptors)
        woken = (descriptors[position] for position in positions if position < len(descriptors))
        return buffered + [descriptor for descriptor in woken if self.connections[descriptor].is_readable()]
