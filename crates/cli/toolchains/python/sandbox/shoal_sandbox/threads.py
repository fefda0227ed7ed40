"""A sandbox has one thread. Work that is handed to a pool of threads runs in it, and a thread of the program is refused."""

import asyncio
import contextvars
import sys
import threading
import types
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any, NoReturn

from .patching import after_import, replace


def refuse_thread(*_: object) -> NoReturn:
    raise RuntimeError("can't start new thread: a sandbox has only one; use asyncio, a Queue or a Job")


def refuse_process(*_: object, **__: object) -> NoReturn:
    raise OSError("can't start new process: a sandbox has only one; use a Queue or a Job")


def submit(pool: Any, work: Callable[..., Any], /, *arguments: Any, **options: Any) -> Future[Any]:
    if pool._shutdown:
        raise RuntimeError("cannot schedule new futures after shutdown")
    if prepare := vars(pool).pop("_prepare", None):
        prepare()
    future: Future[Any] = Future()
    try:
        future.set_result(work(*arguments, **options))
    except BaseException as failure:
        future.set_exception(failure)
    return future


def run_in_executor(loop: Any, _: object, work: Callable[..., Any], *arguments: Any) -> asyncio.Future[Any]:
    """As in another thread, the work finds no running loop, and may start one."""
    future: asyncio.Future[Any] = loop.create_future()

    def run() -> None:
        if future.cancelled():
            return
        thread, loop._thread_id = loop._thread_id, None
        asyncio._set_running_loop(None)
        try:
            future.set_result(work(*arguments))
        except BaseException as failure:
            future.set_exception(failure)
        finally:
            loop._thread_id = thread
            asyncio._set_running_loop(loop)

    loop.call_soon(run, context=contextvars.Context())
    return future


@after_import("anyio._backends._asyncio")
def adapt_anyio(backend: Any) -> None:
    """Starlette and FastAPI run every plain function through it."""

    async def run_sync(work: Callable[..., Any], arguments: tuple[Any, ...], *_: object, **__: object) -> Any:
        return await asyncio.get_running_loop().run_in_executor(None, contextvars.copy_context().run, work, *arguments)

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


def install() -> None:
    initialize = ThreadPoolExecutor.__init__

    def create(pool: Any, max_workers: Any = None, thread_name_prefix: str = "", initializer: Any = None, initargs: Any = ()) -> None:
        initialize(pool, max_workers, thread_name_prefix, initializer, initargs)
        pool._prepare = initializer and (lambda: initializer(*initargs))

    replace(threading.Thread, start=refuse_thread)
    replace(ThreadPoolExecutor, __init__=create, submit=submit)
    # Servers such as uvicorn import it, also where they do not run.
    processes = sys.modules["_multiprocessing"] = types.ModuleType("_multiprocessing")
    replace(processes, SemLock=refuse_process, sem_unlink=refuse_process, flags={})
    # Nothing wakes a loop from outside: there is neither another thread nor a signal.
    replace(asyncio.SelectorEventLoop, _make_self_pipe=lambda _: None, _close_self_pipe=lambda _: None, _write_to_self=lambda _: None)
    replace(asyncio.SelectorEventLoop, add_signal_handler=lambda *_: None, run_in_executor=run_in_executor)
