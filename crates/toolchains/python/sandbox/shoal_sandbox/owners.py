"""With `listen`: on behalf of which task code runs, and which tasks may hold what a `Condition` guards, such as a pooled connection."""

import asyncio
import contextvars
import threading
import weakref
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from .patching import replace

# A `Condition` forgets the owners that have ended when it knows more than this many.
HOLDERS_USUAL = 64

are_tracked = False


class Owner:
    """A task. It shares what it holds with the tasks that it starts, and leaves it to its parent when it ends."""

    __slots__ = ("parent", "queued", "task", "work_count")

    def __init__(self, task: asyncio.Task[Any], parent: Owner | None) -> None:
        self.task, self.parent = weakref.ref(task), parent
        # The work for threads that the task and its descendants wait for, the oldest first.
        self.queued: dict[Any, None] = {}
        self.work_count = 0

    def heir(self) -> Owner | None:
        """Itself, or the nearest ancestor that has not ended."""
        owner: Owner | None = self
        while owner and not ((task := owner.task()) and not task.done()):
            owner = owner.parent
        return owner

    def lineage(self) -> Iterator[Owner]:
        owner: Owner | None = self
        while owner:
            yield owner
            owner = owner.parent


# The owner of the work for a thread that is running.
working: Owner | None = None

# In a callback that such work has handed to the loop, the owner of that work.
caller = contextvars.ContextVar[Owner | None]("caller", default=None)


def current() -> Owner | None:
    if not (loop := asyncio._get_running_loop()):
        return working
    task = asyncio.current_task(loop)
    return of(task) if task else caller.get()


def of(task: asyncio.Task[Any]) -> Owner:
    if not (owner := getattr(task, "_shoal_owner", None)):
        owner = task._shoal_owner = Owner(task, None)  # type: ignore[attr-defined]
    return owner


def heirs(owners: Iterable[Owner | None]) -> dict[Owner, None]:
    return {heir: None for owner in owners if owner and (heir := owner.heir())}


class Waiters(deque[Any]):
    """Of a `Condition`. An owner that has entered it, and has not notified it since, may have taken what they wait for."""

    def __init__(self) -> None:
        self.holders: dict[Owner, None] = {}

    def append(self, waiter: Any) -> None:
        """They all wait on one stack, so only the last can go on, and it must be notified first."""
        waiter.holders = self.holders
        self.appendleft(waiter)

    def take(self, owner: Owner) -> None:
        if len(self.holders) > HOLDERS_USUAL:
            self.forget_ended()
        self.holders[owner] = None

    def give_back(self, owner: Owner) -> None:
        if owner not in self.holders:
            self.forget_ended()
        if holder := next((one for one in owner.lineage() if one in self.holders), None):
            del self.holders[holder]

    def forget_ended(self) -> None:
        alive = heirs(self.holders)
        self.holders.clear()
        self.holders.update(alive)


def adapt_conditions() -> None:
    standard_enter, standard_notify = threading.Condition.__enter__, threading.Condition.notify

    def enter(condition: Any) -> bool:
        # A condition that is older than this module has a plain deque.
        if type(condition._waiters) is Waiters and (owner := current()):
            condition._waiters.take(owner)
        return standard_enter(condition)

    def notify(condition: Any, n: int = 1) -> None:
        if getattr(condition._waiters, "holders", None) and (owner := current()):
            condition._waiters.give_back(owner)
        standard_notify(condition, n)

    replace(threading, _deque=Waiters)
    replace(threading.Condition, __enter__=enter, notify=notify)


def adapt_loops() -> None:
    standard_create, standard_call = asyncio.BaseEventLoop.create_task, asyncio.BaseEventLoop.call_soon_threadsafe

    def create_task(loop: Any, coro: Any, **options: Any) -> asyncio.Task[Any]:
        task = standard_create(loop, coro, **options)
        if parent := current():
            # Otherwise a task that starts its successor would keep all its predecessors.
            parent.parent = parent.parent and parent.parent.heir()
            of(task).parent = parent
        return task

    def call_soon_threadsafe(loop: Any, callback: Callable[..., object], *arguments: Any, context: Any = None) -> asyncio.Handle:
        if context is None:
            context = contextvars.copy_context()
            context.run(caller.set, current())
        return standard_call(loop, callback, *arguments, context=context)

    replace(asyncio.SelectorEventLoop, create_task=create_task, call_soon_threadsafe=call_soon_threadsafe)


def install() -> None:
    global are_tracked
    are_tracked = True
    adapt_conditions()
    adapt_loops()
