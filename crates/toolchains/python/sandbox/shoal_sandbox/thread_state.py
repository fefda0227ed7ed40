"""What belongs to a thread. With `listen`, work that starts while other work waits must not use the other's connection or lock."""

import _thread
import contextlib
import logging
import threading
import weakref
from collections.abc import Iterator
from typing import Any, NoReturn, Self

from .patching import replace
from .refusals import refused

DEADLOCK = (
    "can't wait for this RLock: its owner waits too, and in a sandbox it cannot go on first; "
    "release the lock before a wait, or use `asyncio.Lock` in `async def` handlers"
)


class Thread:
    """Only an identity. `get_ident` stays the same, so that objects which check their thread work everywhere."""

    is_in_async_to_sync = False


current = Thread()


@contextlib.contextmanager
def switched_to(thread: Thread) -> Iterator[None]:
    global current
    earlier, current = current, thread
    try:
        yield
    finally:
        current = earlier


class Pool:
    """The threads for the work of one loop. The first is that of the loop itself."""

    def __init__(self) -> None:
        self.threads = [current]
        self.busy: list[Thread] = []

    def free_thread(self) -> Thread:
        if not (busy := set(self.busy)):
            self.threads[0] = current
        if busy.issuperset(self.threads):
            self.threads.append(Thread())
        return next(thread for thread in self.threads if thread not in busy)


class Attributes:
    """Those of one `Local`, in each thread."""

    def __init__(self, local: Local, arguments: tuple[Any, ...], options: dict[str, Any]) -> None:
        self.arguments, self.options = arguments, options
        self.thread: Thread | None = current
        self.by_thread = weakref.WeakKeyDictionary({current: object.__getattribute__(local, "__dict__")})

    def switch(self, local: Local) -> None:
        is_new = current not in self.by_thread
        self.thread = current
        object.__setattr__(local, "__dict__", self.by_thread.setdefault(current, {}))
        if is_new:
            try:
                type(local).__init__(local, *self.arguments, **self.options)
            except BaseException:
                self.thread = None
                del self.by_thread[current]
                raise


def in_this_thread(local: Local) -> Local:
    attributes = object.__getattribute__(local, "_shoal_attributes")
    if attributes.thread is not current:
        attributes.switch(local)
    return local


class Local:
    __slots__ = ("__dict__", "__weakref__", "_shoal_attributes")

    def __new__(cls, /, *arguments: Any, **options: Any) -> Self:
        if (arguments or options) and cls.__init__ is object.__init__:
            raise TypeError("Initialization arguments are not supported")
        local = object.__new__(cls)
        object.__setattr__(local, "_shoal_attributes", Attributes(local, arguments, options))
        return local

    def __getattribute__(self, name: str) -> Any:
        return object.__getattribute__(in_this_thread(self), name)

    def __setattr__(self, name: str, value: object) -> None:
        object.__setattr__(in_this_thread(self), name, value)

    def __delattr__(self, name: str) -> None:
        object.__delattr__(in_this_thread(self), name)

    def __reduce__(self) -> NoReturn:
        raise TypeError("cannot pickle '_thread._local' object")


class RLock:
    """It never waits: another owner is further down the stack, and cannot release it until the caller has finished."""

    owner: Thread | None = None
    count = 0

    def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:
        if self.count and self.owner is not current:
            if blocking and timeout < 0:
                raise refused(RuntimeError(DEADLOCK))
            return False
        self.owner = current
        self.count += 1
        return True

    __enter__ = acquire

    def release(self) -> None:
        """Any thread may: the next piece of a request's work can get another one."""
        if not self.count:
            raise RuntimeError("cannot release un-acquired lock")
        self.count -= 1

    def __exit__(self, *_: object) -> None:
        self.release()

    def locked(self) -> bool:
        return self.count > 0

    def _recursion_count(self) -> int:
        return self.count if self.owner is current else 0

    def _is_owned(self) -> bool:
        return self._recursion_count() > 0

    def _release_save(self) -> int:
        count, self.count = self.count, 0
        return count

    def _acquire_restore(self, count: int) -> None:
        self.acquire()
        self.count = count

    def _at_fork_reinit(self) -> None:
        self.count = 0

    def __reduce__(self) -> NoReturn:
        raise TypeError("cannot pickle '_thread.RLock' object")


def install() -> None:
    standard = logging.Handler.createLock

    def create_lock(handler: Any) -> None:
        """No request should fail because a handler of the log waits in another one."""
        standard(handler)
        handler.lock = _thread.RLock()

    replace(threading, local=Local, _CRLock=RLock)
    replace(logging.Handler, createLock=create_lock)
