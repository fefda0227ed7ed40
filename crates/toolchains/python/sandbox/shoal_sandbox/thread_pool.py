"""`multiprocessing.pool.ThreadPool` on a `ThreadPoolExecutor`. The standard class needs threads to manage its queues."""

import sys
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any, Self

from .futures import LATE, FinishedFuture, deadline_after, is_in_time
from .refusals import refused

type Work = Callable[..., Any]


class AsyncResult:
    def __init__(self, future: Any, callback: Work | None, error_callback: Work | None) -> None:
        self.future: Future[Any] = future
        # The methods of the base class do not count as a wait.
        self.failure = Future.exception(future)
        with future.in_its_thread():
            if self.failure is None and callback:
                callback(Future.result(future))
            elif self.failure is not None and error_callback:
                error_callback(self.failure)

    def ready(self) -> bool:
        return self.future.done()

    def successful(self) -> bool:
        if not self.ready():
            raise ValueError(f"{self!r} not ready")
        return self.failure is None

    def wait(self, timeout: float | None = None) -> None:
        is_in_time(self.future, deadline_after(timeout))

    def get(self, timeout: float | None = None) -> Any:
        if not is_in_time(self.future, deadline_after(timeout)):
            raise refused(sys.modules["multiprocessing"].TimeoutError(LATE))
        return self.future.result()


class Results:
    def __init__(self, results: list[AsyncResult]) -> None:
        self.results = iter(results)

    def __iter__(self) -> Self:
        return self

    def next(self, timeout: float | None = None) -> Any:
        return next(self.results).get(timeout)

    __next__ = next


class ThreadPool:
    def __init__(self, processes: int | None = None, initializer: Work | None = None, initargs: Iterable[Any] = ()) -> None:
        self.executor = ThreadPoolExecutor(processes, initializer=initializer, initargs=tuple(initargs))
        self.is_running = True

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self.is_running = False

    terminate = close

    def join(self) -> None:
        if self.is_running:
            raise ValueError("Pool is still running")
        self.executor.shutdown()

    def apply(self, func: Work, args: Iterable[Any] = (), kwds: dict[str, Any] | None = None) -> Any:
        return self.apply_async(func, args, kwds).get()

    def apply_async(
        self,
        func: Work,
        args: Iterable[Any] = (),
        kwds: dict[str, Any] | None = None,
        callback: Work | None = None,
        error_callback: Work | None = None,
    ) -> AsyncResult:
        if not self.is_running:
            raise ValueError("Pool not running")
        return AsyncResult(self.executor.submit(func, *args, **(kwds or {})), callback, error_callback)

    def starmap_async(
        self,
        func: Work,
        iterable: Iterable[Iterable[Any]],
        chunksize: int | None = None,
        callback: Work | None = None,
        error_callback: Work | None = None,
    ) -> AsyncResult:
        """Every item runs, also after a failure. The result takes as long as its slowest item."""
        results = [self.apply_async(func, arguments) for arguments in iterable]
        whole = FinishedFuture()
        whole.ends_at = max((getattr(result.future, "ends_at", 0.0) for result in results), default=0.0)
        if failure := next((result.failure for result in results if result.failure is not None), None):
            whole.set_exception(failure)
        else:
            whole.set_result([Future.result(result.future) for result in results])
        return AsyncResult(whole, callback, error_callback)

    def map_async(self, func: Work, iterable: Iterable[Any], *rest: Any, **options: Any) -> AsyncResult:
        return self.starmap_async(func, zip(iterable), *rest, **options)

    def starmap(self, func: Work, iterable: Iterable[Iterable[Any]], chunksize: int | None = None) -> Any:
        return self.starmap_async(func, iterable).get()

    def map(self, func: Work, iterable: Iterable[Any], chunksize: int | None = None) -> Any:
        return self.map_async(func, iterable).get()

    def imap(self, func: Work, iterable: Iterable[Any], chunksize: int = 1) -> Iterator[Any]:
        return Results([self.apply_async(func, (item,)) for item in iterable])

    imap_unordered = imap
