"""A sandbox has one thread. Work that is handed to a pool of threads runs in it, and a thread of the program is refused."""

import _thread
import asyncio
import contextlib
import contextvars
import errno
import functools
import heapq
import math
import os
import queue
import subprocess
import sys
import threading
import time
import types
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any, NoReturn

from . import owners, thread_pool, thread_state
from .futures import FinishedFuture, now, pass_until, working
from .net.channels import deadline_after, sleep
from .patching import after_import, replace
from .refusals import UPSTREAM, refused
from .work import Wait, Work, WorkQueue

# The loops that have been left for a piece of work, the innermost last. None for one that was left in the middle of a callback.
left_loops: list[Any] = []

standard_round: Callable[[Any], None] = vars(asyncio.BaseEventLoop)["_run_once"]


def refuse_thread(*_: object, **__: object) -> NoReturn:
    raise refused(RuntimeError(f"can't start new thread: a sandbox has only one; use asyncio, a Queue or a Job, or {UPSTREAM}"))


def refuse_process(*_: object, **__: object) -> NoReturn:
    raise refused(OSError(errno.ENOTSUP, f"can't start new process: a sandbox has only one; use a Queue or a Job, or {UPSTREAM}"))


class ProcessLock:
    """Its refusal is not logged: a single process loses nothing without the lock, and tqdm always tries to create one."""

    SEM_VALUE_MAX = (1 << 31) - 1

    def __init__(self, *_: object) -> None:
        raise OSError(errno.ENOTSUP, f"a sandbox has no locks between processes; use those of `threading`, or {UPSTREAM}")


def waiting_thread(executor: object) -> thread_state.Thread | None:
    """asgiref's `CurrentThreadExecutor` runs work in the thread that waits in `async_to_sync`."""
    while hasattr(executor, "_waiting_thread"):
        if thread := vars(executor)["_waiting_thread"]:
            return thread  # type: ignore[no-any-return]
        executor = getattr(executor, "_old_executor", None)
    return None


@contextlib.contextmanager
def another_thread(loop: Any, work: Work | None) -> Iterator[None]:
    """Work in here finds no running loop and no task, and may start its own. Without `work`, the loop is in the middle of a callback."""
    earlier_owner, owners.working = owners.working, work.owner if work else owners.current()
    if task := asyncio.current_task(loop):
        asyncio._leave_task(loop, task)
    thread, loop._thread_id = loop._thread_id, None
    asyncio._set_running_loop(None)
    left_loops.append(loop if work else None)
    if not (pool := getattr(loop, "_pool", None)):
        pool = loop._pool = thread_state.Pool()
    pool.busy.append(waiting_thread(work and work.executor) or pool.free_thread())
    try:
        with thread_state.switched_to(pool.busy[-1]):
            yield
    finally:
        owners.working = earlier_owner
        pool.busy.pop()
        left_loops.pop()
        asyncio._set_running_loop(loop)
        loop._thread_id = thread
        if task:
            asyncio._enter_task(loop, task)


def perform(future: Any, work: Callable[[], Any]) -> Callable[[], None]:
    """Runs `work`, and returns a function that gives its outcome to `future`. A loop may cancel the future until then."""
    try:
        outcome, deliver = contextvars.Context().run(work), future.set_result
    except BaseException as failure:
        outcome, deliver = failure, future.set_exception
    return lambda: None if future.cancelled() else deliver(outcome)


def submit(pool: Any, work: Callable[..., Any], /, *arguments: Any, **options: Any) -> Future[Any]:
    if pool._shutdown:
        raise RuntimeError("cannot schedule new futures after shutdown")
    future, begin = FinishedFuture(), now()
    loop = asyncio._get_running_loop()
    with another_thread(loop, None) if loop else contextlib.nullcontext():
        if prepare := vars(pool).pop("_prepare", None):
            prepare()
        with future.in_its_thread():
            deliver = perform(future, functools.partial(work, *arguments, **options))
        deliver()
    future.has_run_since(begin, vars(pool).setdefault("_busy_until", []), getattr(pool, "_workers", None))
    pool._ends_at = max(getattr(pool, "_ends_at", 0.0), future.ends_at)
    return future


def run_in_executor(loop: Any, executor: object, work: Callable[..., Any], *arguments: Any) -> asyncio.Future[Any]:
    future: asyncio.Future[Any] = loop.create_future()
    if not hasattr(loop, "_work"):
        loop._work = WorkQueue(loop)
    loop._work.add(Work(future, functools.partial(work, *arguments), executor))
    return future


def adapt_to_concurrent_requests() -> None:
    owners.install()
    thread_state.install()
    after_import("asgiref.current_thread_executor")(adapt_async_to_sync)


def adapt_async_to_sync(module: Any) -> None:
    standard = module.CurrentThreadExecutor.run_until_future

    def run_until_future(executor: Any, future: Future[Any]) -> None:
        thread = executor._waiting_thread = thread_state.current
        earlier, thread.is_in_async_to_sync = thread.is_in_async_to_sync, True
        try:
            standard(executor, future)
        finally:
            executor._waiting_thread, thread.is_in_async_to_sync = None, earlier

    replace(module.CurrentThreadExecutor, run_until_future=run_until_future)


def left_loop() -> Any:
    """The loop that can go on while the caller waits, or None."""
    return left_loops[-1] if left_loops and not asyncio._get_running_loop() else None


def run_until(loop: Any, wait: Wait, is_done: Callable[[], bool], deadline: float | None) -> None:
    """Runs a loop that has been left. If the loop is told to stop, it does so after the work."""
    wait.is_over = lambda: is_done() or (deadline is not None and time.monotonic() >= deadline)
    stops = False
    loop._thread_id = threading.get_ident()
    asyncio._set_running_loop(loop)
    try:
        with alarm(loop, deadline), loop._work.waiting(wait), thread_state.switched_to(loop._pool.threads[0]):
            while not wait.is_over():
                stops, loop._stopping = stops or loop._stopping, False
                run_once(loop)
    finally:
        asyncio._set_running_loop(None)
        loop._thread_id = None
        loop._stopping |= stops


@contextlib.contextmanager
def alarm(loop: Any, moment: float | None) -> Iterator[None]:
    """No round of the loop waits beyond `moment`."""
    timer = None if moment in (None, math.inf) else loop.call_at(moment, lambda: None)
    try:
        yield
    finally:
        if timer:
            timer.cancel()


def run_once(loop: Any) -> None:
    """Work runs between the rounds of a loop, so that the loop can go on when the work waits for it."""
    pieces = getattr(loop, "_work", None)
    if not (pieces and pieces.queued):
        return standard_round(loop)
    if not isinstance(work := pieces.take(), Work):
        with alarm(loop, work):
            return standard_round(loop)
    if work.future.cancelled():
        return None
    begin = loop.time()
    with another_thread(loop, work):
        deliver = perform(work.future, work.function)
    # A thread would have started at once. Only the timers that are due before its end come before the outcome.
    ends_at = work.queued_at + loop.time() - begin
    # No timeout may cancel work that has not had its turn.
    if pieces.queued:
        ends_at = min(ends_at, pieces.queued[0].queued_at)
    while loop._scheduled and loop._scheduled[0].when() < ends_at:
        timer = heapq.heappop(loop._scheduled)
        timer._scheduled = False
        loop._timer_cancelled_count -= timer.cancelled()
        loop._ready.append(timer)
    # A task that always has more work must not keep the others from their sockets.
    if loop._selector.get_map():
        loop._process_events(loop._selector.select(0))
    run_ready(loop)
    deliver()
    # The waiting task cancels its timeout before other work can delay it.
    return run_ready(loop)


def run_ready(loop: Any) -> None:
    for _ in range(len(loop._ready)):
        if not (handle := loop._ready.popleft()).cancelled():
            handle._run()


class Lock:
    """`Condition`, `Event`, `Semaphore`, `Queue` and `Future` wait on one too. The C library's would ignore a timeout, or trap."""

    is_held = False
    # The last work that has released it. The program may learn through it that the work is over, and no later wait may contradict that.
    released_by: FinishedFuture | None = None
    # With `listen`, the owners that may release it.
    holders: Iterable[owners.Owner | None] = ()

    def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:
        if self.released_by and not working:
            pass_until(self.released_by.ends_at)
            self.released_by = None
        if self.is_held and blocking:
            deadline = deadline_after(None if timeout < 0 else timeout)
            if loop := left_loop():
                run_until(loop, Wait(lambda: self.holders), lambda: not self.is_held, deadline)
            while self.is_held and sleep([], deadline):
                pass
        was_free, self.is_held = not self.is_held, True
        if was_free and owners.are_tracked:
            self.holders = (owners.current(),)
        return was_free

    __enter__ = acquire

    def release(self) -> None:
        if not self.is_held:
            raise RuntimeError("release unlocked lock")
        if working:
            self.released_by = working[0]
        self.is_held = False

    def __exit__(self, *_: object) -> None:
        self.release()

    def locked(self) -> bool:
        return self.is_held

    def _at_fork_reinit(self) -> None:
        self.is_held = False

    def __reduce__(self) -> NoReturn:
        raise TypeError("cannot pickle '_thread.lock' object")


@after_import("anyio._backends._asyncio")
def adapt_anyio(backend: Any) -> None:
    """Starlette and FastAPI run every plain function through it."""

    def as_worker(loop: asyncio.AbstractEventLoop, work: Callable[..., Any], arguments: tuple[Any, ...]) -> Any:
        """`from_thread` finds the loop in `threadlocals`, which work below this one may have filled."""
        known = vars(backend.threadlocals)
        earlier = known.copy()
        try:
            with backend.claim_worker_thread(backend.AsyncIOBackend, loop):
                known["current_cancel_scope"] = None
                return work(*arguments)
        finally:
            known.clear()
            known.update(earlier)

    async def run_sync(work: Callable[..., Any], arguments: tuple[Any, ...], abandon_on_cancel: bool = False, **_: object) -> Any:
        loop = asyncio.get_running_loop()
        await backend.AsyncIOBackend.checkpoint_if_cancelled()
        with backend.CancelScope(shield=not abandon_on_cancel):
            return await loop.run_in_executor(None, contextvars.copy_context().run, as_worker, loop, work, arguments)

    replace(backend.AsyncIOBackend, run_sync_in_worker_thread=staticmethod(run_sync))


@after_import("asgiref.sync")
def adapt_asgiref(sync: Any) -> None:
    """Django ends the thread of a request with another thread."""

    async def leave(self: Any, *_: object) -> None:
        if self.token:
            sync.SyncToAsync.context_to_thread_executor.pop(self, None)
            sync.SyncToAsync.thread_sensitive_context.reset(self.token)

    replace(sync.ThreadSensitiveContext, __aexit__=leave)


@after_import("multiprocessing.process")
def adapt_multiprocessing(process: Any) -> None:
    replace(process.BaseProcess, start=refuse_process)


@after_import("multiprocessing.pool")
def adapt_thread_pool(pool: Any) -> None:
    replace(pool, ThreadPool=thread_pool.ThreadPool)


@after_import("multiprocessing.connection")
def adapt_pipes(connection: Any) -> None:
    """Pools and queues create a pipe before any process."""
    replace(connection, Pipe=refuse_process)


@after_import("sqlalchemy.util.concurrency")
def explain_greenlet(concurrency: Any) -> None:
    """SQLAlchemy's own message advises installing greenlet."""
    cause = "SQLAlchemy's asyncio extension needs greenlet, and a sandbox cannot switch stacks"
    replace(concurrency, _ERROR_MESSAGE=f"{cause}; use `create_engine` and `Session`, or {UPSTREAM}")


def install() -> None:
    initialize = ThreadPoolExecutor.__init__

    def create(pool: Any, max_workers: Any = None, thread_name_prefix: str = "", initializer: Any = None, initargs: Any = ()) -> None:
        initialize(pool, max_workers, thread_name_prefix, initializer, initargs)
        # The default depends on the CPUs of a native machine, so it sets no limit.
        pool._workers = max_workers
        pool._prepare = initializer and (lambda: initializer(*initargs))

    replace(threading.Thread, start=refuse_thread)
    replace(_thread, start_new_thread=refuse_thread, start_new=refuse_thread)
    replace(subprocess.Popen, __init__=refuse_process)
    replace(os, system=refuse_process)
    replace(asyncio.SelectorEventLoop, _make_subprocess_transport=refuse_process)
    replace(threading, Lock=Lock, _allocate_lock=Lock)
    replace(queue, SimpleQueue=vars(queue)["_PySimpleQueue"])
    replace(ThreadPoolExecutor, __init__=create, submit=submit)
    # Servers such as uvicorn import it, also where they do not run.
    processes = sys.modules["_multiprocessing"] = types.ModuleType("_multiprocessing")
    replace(processes, SemLock=ProcessLock, sem_unlink=refuse_process, flags={})
    # Nothing wakes a loop from outside: there is no other thread, and SIGTERM arrives through a listener.
    replace(asyncio.SelectorEventLoop, _make_self_pipe=lambda _: None, _close_self_pipe=lambda _: None, _write_to_self=lambda _: None)
    replace(asyncio.SelectorEventLoop, add_signal_handler=lambda *_: None, run_in_executor=run_in_executor, _run_once=run_once)
