"""`multiprocessing.pool.ThreadPool` on a `ThreadPoolExecutor`. The standard class needs threads to manage its queues."""

from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any, Self

type Work = Callable[..., Any]


class AsyncResult:
    def __init__(self, future: Future[Any], callback: Work | None, error_callback: Work | None) -> None:
        self.future = future
        self.failure = future.exception()
        if self.failure is None and callback:
            callback(future.result())
        elif self.failure is not None and error_callback:
            error_callback(self.failure)

    def ready(self) -> bool:
        return True

    def successful(self) -> bool:
        return self.failure is None

    def wait(self, timeout: float | None = None) -> None:
        """The work has already run."""

    def get(self, timeout: float | None = None) -> Any:
        return self.future.result(timeout)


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
        """Every item runs, also after a failure. Threads would share the time, so a timeout of the result never expires."""
        results = [self.apply_async(func, arguments) for arguments in iterable]
        whole: Future[Any] = Future()
        if failure := next((result.failure for result in results if result.failure is not None), None):
            whole.set_exception(failure)
        else:
            whole.set_result([result.get() for result in results])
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
