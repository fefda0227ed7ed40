"""The queue of a loop's work for threads, and which piece starts next.

A piece that waits runs the loop, so other work runs on top of its stack, and must return before it can go on. With `listen`, work that can
end the wait therefore starts at once, and any other work starts only if it is unlikely to keep a waiting piece from going on.
"""

import asyncio
import contextlib
import math
import sys
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from . import owners, thread_state
from .owners import Owner
from .refusals import callers

# With `listen`, a task may run this many pieces of work in a row. A request of FastAPI needs two for each dependency, and two more.
WORK_IN_A_ROW_MAX = 16

# While this many pieces wait, only work that can end a wait starts. It is the number of threads that Starlette and FastAPI have.
WAITING_MAX = 40

# A wait holds other work back for at most this long, because it may depend on that work in a way that nothing shows.
PATIENCE_SECONDS = 1.0

# Other work starts only when `async_to_sync` has waited this long, and the loop has had these rounds or is idle. Most such waits are
# short, and other work would find the waiter's transaction open.
HEAD_START_SECONDS = 0.05
HEAD_START_ROUNDS = 32

# The owners of the open transactions of SQLite.
in_transactions: Callable[[], Iterable[Owner | None]] = list


class Work:
    def __init__(self, future: asyncio.Future[Any], function: Callable[[], Any], executor: object) -> None:
        self.future, self.function, self.executor = future, function, executor
        self.queued_at = future.get_loop().time()
        self.owner = owners.current() if owners.are_tracked else None
        self.lineage = list(self.owner.lineage()) if self.owner else []
        # Its task has had a full row of pieces, so others get a turn.
        self.gives_way = False


class Wait:
    """Of the piece of work that is running. `holders` returns the owners that may have what it waits for."""

    def __init__(self, holders: Callable[[], Iterable[Owner | None]]) -> None:
        self.owner = owners.working
        self.holders = holders
        self.has_head_start = thread_state.current.is_in_async_to_sync
        self.is_over: Callable[[], bool] = lambda: False
        self.on_top_since = time.monotonic()
        self.rounds = 0
        self.frames = 0


class WorkQueue:
    def __init__(self, loop: Any) -> None:
        self.loop = loop
        self.queued = deque[Work]()
        # Those that run the loop, the innermost last. Empty without `listen`.
        self.waits: list[Wait] = []

    def add(self, work: Work) -> None:
        """A request finishes before the next begins. Otherwise all waiting requests would hold a connection or a transaction at once."""
        self.queued.append(work)
        for owner in work.lineage:
            owner.queued[work] = None
        if work.owner:
            if work.owner.work_count % WORK_IN_A_ROW_MAX:
                self.queued.rotate()
            else:
                work.gives_way = work.owner.work_count > 0
            work.owner.work_count += 1

    def take(self) -> Work | float:
        """The next piece, or the time until which all of them are held back. The queue is not empty."""
        work = self.choose() if self.waits else self.queued[0]
        if isinstance(work, Work):
            self.queued.remove(work)
            for owner in work.lineage:
                del owner.queued[work]
        return work

    def choose(self) -> Work | float:
        top = self.waits[-1]
        holders = self.able_to_release(top.holders())
        helpful = (work for owner in (top.owner, *holders) if owner for work in owner.queued if work.future.get_loop() is self.loop)
        if (first := next(helpful, None)) and not first.gives_way:
            return first  # type: ignore[no-any-return]
        if (until := self.held_until(has_holders=bool(holders))) is None:
            return self.queued[0]
        return first or until

    def held_until(self, has_holders: bool) -> float | None:
        """For the work that is not known to end the innermost wait. None if it may start."""
        if len(self.waits) >= WAITING_MAX:
            return math.inf
        *buried, top = self.waits
        # It would probably wait for the same holders or for the waiter itself, or would keep a piece below from going on.
        is_harmful = has_holders or any(wait.is_over() for wait in buried) or top.owner in in_transactions()
        until = top.on_top_since + (PATIENCE_SECONDS if is_harmful else HEAD_START_SECONDS if top.has_head_start else 0)
        top.rounds += 1
        needs_rounds = top.has_head_start and self.loop._ready and top.rounds <= HEAD_START_ROUNDS
        return until if needs_rounds or time.monotonic() < until else None

    def able_to_release(self, holders: Iterable[Owner | None]) -> list[Owner]:
        """With their ancestors, such as a middleware. Not those of a waiting piece, whose other children would compete with it."""
        alive = owners.heirs(holders)
        waiting = {owner for wait in self.waits if wait.owner for owner in wait.owner.lineage()} if alive else ()
        return [owner for holder in alive for owner in holder.lineage() if owner not in waiting]

    @contextlib.contextmanager
    def waiting(self, wait: Wait) -> Iterator[None]:
        """Like a thread, the work on top of `wait` has the whole recursion limit."""
        if not owners.are_tracked:
            yield
            return
        wait.frames = sum(1 for _ in callers())
        added = wait.frames - (self.waits[-1].frames if self.waits else 0)
        sys.setrecursionlimit(sys.getrecursionlimit() + added)
        self.waits.append(wait)
        try:
            yield
        finally:
            self.waits.pop()
            if self.waits:
                self.waits[-1].on_top_since = time.monotonic()
            # The program may have set a lower limit meanwhile.
            with contextlib.suppress(RecursionError, ValueError):
                sys.setrecursionlimit(sys.getrecursionlimit() - added)
