"""The timeouts of `concurrent.futures`. Work runs when it is submitted, and a wait then ends as it would have ended with a thread."""

import concurrent.futures
import contextlib
import heapq
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ALL_COMPLETED, Future, ThreadPoolExecutor, _base
from typing import Any

from .patching import replace
from .refusals import refused

standard_wait, standard_as_completed, standard_map = _base.wait, _base.as_completed, ThreadPoolExecutor.map
standard_shutdown = ThreadPoolExecutor.shutdown

# The time of submitted work that the program has not waited for yet.
unawaited_seconds = 0.0

# A program may know through a plain variable that the work is over, so this timeout is explained and logged.
LATE = "can't interrupt work in a thread pool: a sandbox has run it to its end, and it took longer than the timeout"


def now() -> float:
    """The time of a program whose work runs in other threads."""
    return time.monotonic() - unawaited_seconds


def pass_until(moment: float) -> None:
    global unawaited_seconds
    unawaited_seconds -= max(moment - now(), 0)


def catch_up() -> None:
    """All earlier work has really ended before a request begins."""
    global unawaited_seconds
    unawaited_seconds = 0.0


def deadline_after(timeout: float | None) -> float | None:
    return None if timeout is None else now() + timeout


class FinishedFuture(Future[Any]):
    """Its work has already run."""

    # When a thread would have finished, by `now`.
    ends_at = 0.0

    def has_run_since(self, begin: float, busy_until: list[float], workers: int | None) -> None:
        """`begin` is a result of `now`. `busy_until` is a heap with the end of the last work of each of the pool's `workers`."""
        global unawaited_seconds
        seconds = now() - begin
        unawaited_seconds += seconds
        if workers and len(busy_until) == workers:
            begin = max(begin, heapq.heappop(busy_until))
        self.ends_at = begin + seconds
        if workers:
            heapq.heappush(busy_until, self.ends_at)

    @contextlib.contextmanager
    def in_its_thread(self) -> Iterator[None]:
        working.append(self)
        try:
            yield
        finally:
            working.pop()

    def done(self) -> bool:
        return self.ends_at <= now() and super().done()

    def add_done_callback(self, fn: Callable[[Any], object]) -> None:
        # It is called at once, and no later wait may contradict that.
        self.ends_at = min(self.ends_at, now())
        super().add_done_callback(fn)

    def result(self, timeout: float | None = None) -> Any:
        require_in_time(self, deadline_after(timeout))
        return super().result()

    def exception(self, timeout: float | None = None) -> BaseException | None:
        require_in_time(self, deadline_after(timeout))
        return super().exception()


# The futures whose work or callback is running, the innermost last.
working: list[FinishedFuture] = []


def is_in_time(future: Future[Any], deadline: float | None) -> bool:
    """Waits for a future whose result exists."""
    if not isinstance(future, FinishedFuture) or future.ends_at <= now():
        return True
    pass_until(future.ends_at if deadline is None else min(future.ends_at, deadline))
    return deadline is None or future.ends_at <= deadline


def require_in_time(future: Future[Any], deadline: float | None) -> None:
    if not is_in_time(future, deadline):
        raise refused(TimeoutError(LATE))


def by_end(futures: Iterable[Future[Any]]) -> list[Future[Any]]:
    return sorted(futures, key=lambda future: getattr(future, "ends_at", 0.0))


def wait(fs: Iterable[Future[Any]], timeout: float | None = None, return_when: str = ALL_COMPLETED) -> Any:
    deadline = deadline_after(timeout)
    done, not_done = standard_wait(fs, timeout, return_when)
    late = {future for future in by_end(done) if not is_in_time(future, deadline)}
    return _base.DoneAndNotDoneFutures(done - late, not_done | late)


def as_completed(fs: Iterable[Future[Any]], timeout: float | None = None) -> Iterator[Future[Any]]:
    deadline, futures = deadline_after(timeout), dict.fromkeys(fs)
    for future in by_end(future for future in futures if isinstance(future, FinishedFuture)):
        require_in_time(future, deadline)
        yield future
    yield from standard_as_completed([future for future in futures if not isinstance(future, FinishedFuture)], timeout)


def map_work(pool: Any, fn: Callable[..., Any], *iterables: Iterable[Any], timeout: float | None = None, **options: Any) -> Iterator[Any]:
    """The standard method would count the time of the work twice."""
    if timeout is None:
        return standard_map(pool, fn, *iterables, **options)
    deadline = deadline_after(timeout)
    futures = [pool.submit(fn, *arguments) for arguments in zip(*iterables, strict=False)]

    def results() -> Iterator[Any]:
        for future in futures:
            require_in_time(future, deadline)
            yield future.result()

    return results()


def shutdown(pool: Any, wait: bool = True, *, cancel_futures: bool = False) -> None:
    standard_shutdown(pool, wait, cancel_futures=cancel_futures)
    if wait:
        pass_until(getattr(pool, "_ends_at", 0.0))


def install() -> None:
    for module in (concurrent.futures, _base):
        replace(module, wait=wait, as_completed=as_completed)
    replace(ThreadPoolExecutor, map=map_work, shutdown=shutdown)
