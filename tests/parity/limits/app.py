"""What would end a Python sandbox, or silently differ from a native run. Each path is the name of a function."""

import ast
import asyncio
import copy
import functools
import getpass
import importlib.metadata
import itertools
import json
import locale
import multiprocessing.pool
import os
import pathlib
import pickle
import re
import sqlite3
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor, as_completed, wait
from typing import Any
from urllib.request import urlopen
from xml.dom import minidom

DEPTH = 100_000
left: list[str] = []
responses = itertools.count()


def nested(wrap: Any, first: Any = None) -> Any:
    return functools.reduce(lambda inner, _: wrap(inner), range(DEPTH), first)


@functools.cache
def cached(depth: int) -> int:
    return depth and cached(depth - 1) + 1


class Forwarder:
    def __getattr__(self, name: str) -> Any:
        return getattr(self, f"{name}_")

    def __repr__(self) -> str:
        return f"{self!r}"


def sort_again(_: Any) -> Any:
    return sorted([1, 2], key=sort_again)


ITERATORS = [
    *(functools.partial(kind, bool) for kind in (map, filter, itertools.starmap, itertools.filterfalse)),
    *(functools.partial(kind, bool) for kind in (itertools.takewhile, itertools.dropwhile)),
    *(zip, enumerate, itertools.chain, itertools.accumulate, itertools.zip_longest, itertools.pairwise, itertools.cycle, itertools.groupby),
    lambda inner: itertools.islice(inner, 1),
    lambda inner: itertools.compress(inner, [1]),
    lambda inner: itertools.batched(inner, 1),
]

RECURSIONS = [
    lambda: json.loads("[" * DEPTH + "]" * DEPTH),
    lambda: json.loads('{"a":' * DEPTH + "1" + "}" * DEPTH),
    lambda: json.dumps(nested(lambda inner: [inner])),
    lambda: repr(nested(lambda inner: {"a": inner})),
    lambda: nested(lambda inner: [inner]) == nested(lambda inner: [inner]),
    lambda: pickle.dumps(nested(lambda inner: (inner,))),
    lambda: copy.deepcopy(nested(lambda inner: [inner])),
    lambda: re.compile("(" * DEPTH + ")" * DEPTH),
    lambda: ast.parse("1+" * DEPTH + "1"),
    lambda: cached(DEPTH),
    lambda: Forwarder().missing,
    lambda: repr(Forwarder()),
    lambda: sort_again(0),
    lambda: minidom.parseString("<!DOCTYPE a [<!ELEMENT a " + "(" * DEPTH + "b" + ")" * DEPTH + ">]><a/>"),
    lambda: hash(nested(lambda inner: (inner,))),
    lambda: isinstance(1, nested(lambda inner: (inner,), str)),
    *(lambda wrap=wrap: next(nested(wrap, iter([1]))) for wrap in ITERATORS),
]


def outcome(work: Any) -> str:
    try:
        work()
    except RecursionError as error:
        return type(error).__name__
    return "done"


async def recursion() -> Any:
    chained = sum(functools.reduce(itertools.chain, [[1]] * 5_000))
    return sorted({outcome(work) for work in RECURSIONS}), cached(400), len(json.loads("[" * 900 + "]" * 900)), chained


async def patterns() -> Any:
    like = functools.partial(sqlite3.connect(":memory:").execute, "select ? like ?")
    matches = [like(("a" * 20_000, pattern)).fetchone()[0] for pattern in ("%a" * 4_000, "a" * 20_000)]
    try:
        return like(("a" * 20_000, "%a" * 20_000)).fetchone()
    except sqlite3.OperationalError as error:
        return matches, str(error)


def result_of(work: Any) -> Any:
    try:
        return work()
    except Exception as error:
        return type(error).__name__


async def locales() -> Any:
    results = [result_of(functools.partial(locale.setlocale, locale.LC_NUMERIC, name)) for name in ("C", "de_DE.UTF-8", None)]
    os.environ["TZ"] = "Europe/Berlim"
    return results, result_of(time.tzset)


async def transfer() -> Any:
    return [urlopen(f"{os.environ['PEER']}/{step}").status for step in ("debit", "credit")]


def set_later(signal: threading.Event) -> None:
    time.sleep(0.3)
    signal.set()


async def timeouts() -> Any:
    with ThreadPoolExecutor() as pool:
        slow = pool.submit(time.sleep, 3)
        attempts = [lambda: slow.result(0.01), lambda: next(as_completed([slow], 0.01)), lambda: len(wait([slow], 0.01).not_done)]
        waits = [pool.submit(abs, 1).result(timeout=60), *map(result_of, attempts), slow.result(), slow.result(0)]
        waits += [list(pool.map(abs, [-2], timeout=60)), result_of(lambda: list(pool.map(time.sleep, [2], timeout=0.01)))]
        signal = threading.Event()
        signalled = pool.submit(set_later, signal)
        signal.wait()
        signalled.result(0.1)
        joined = pool.submit(time.sleep, 0.2)
    waits.append(joined.result(0))
    # Work that waits only for other work does not time out, whatever other timers the loop has.
    before, after = (asyncio.wait_for(asyncio.to_thread(abs, 1), 2.9) for _ in range(2))
    await asyncio.gather(asyncio.sleep(0.25), before, asyncio.to_thread(time.sleep, 3), after)
    try:
        return waits, await asyncio.wait_for(asyncio.to_thread(time.sleep, 0.2), 0.1)
    except TimeoutError:
        return waits, "TimeoutError"


async def pools() -> Any:
    with multiprocessing.pool.ThreadPool(2) as pool:
        slow = pool.apply_async(time.sleep, (2,))
        slow.wait(0.01)
        readiness = [slow.ready(), result_of(slow.successful), slow.get(), slow.ready()]
        signal = threading.Event()
        called = pool.apply_async(time.sleep, (0.3,), callback=lambda _: signal.set())
        signal.wait()
        called.get(0.1)
    # Each item is in time, but not all of them in a row.
    maps = [result_of(lambda n=n: len(list(ThreadPoolExecutor(n).map(time.sleep, [0.25] * 8, timeout=1.9)))) for n in (1, 8)]
    ended: list[None] = []
    flagged = ThreadPoolExecutor().submit(lambda: ended.append(time.sleep(1)))
    try:
        return readiness, maps, ended and flagged.result(0.01)
    except TimeoutError as error:
        return readiness, maps, str(error).split(":")[0]


async def system() -> Any:
    import distutils  # setuptools provides it through a `.pth` file.

    with multiprocessing.pool.ThreadPool(2) as pool, open("/dev/urandom", "rb") as device:
        results = pool.map(abs, [-1, -2]), pool.apply_async(pow, (2, 3)).get(60), len(device.read(5))
    return results, getpass.getuser(), list(importlib.metadata.entry_points(group="shop.plugins").names), distutils.__name__


async def scratch() -> Any:
    pathlib.Path("/tmp/page.cache").touch()
    pathlib.Path("/tmp/scratch/notes").touch()
    return bool(tempfile.mkstemp())


async def upload() -> Any:
    return pathlib.Path("/tmp/photo.png").write_text("png")


async def large() -> Any:
    return f"{next(responses):<{4 << 20}}"


async def leaked() -> Any:
    """No free part of the heap fits the probe, so its address is the end of the heap."""
    from wit_world.imports.wasi_http_types import Fields, OutgoingRequest

    fields, request = Fields(), OutgoingRequest(Fields())
    request.set_path_with_query("")
    before = id(bytes(64 << 20))
    for _ in range(200_000):
        assert (fields.get("missing"), request.path_with_query()) == ([], "")
    return id(bytes(64 << 20)) - before


def three_parts(rounds: int) -> None:
    for _ in itertools.repeat(None, 3 * rounds):
        pass


def one_part(rounds: int) -> None:
    for _ in itertools.repeat(None, rounds):
        pass


async def short() -> Any:
    return three_parts(20_000), one_part(20_000)


def near_the_limit(frames_left: int) -> int:
    """Computes a few frames below the recursion limit."""
    try:
        frames_left = near_the_limit(frames_left) - 1
    except RecursionError:
        return frames_left
    for _ in itertools.repeat(None, 300_000 * (0 < frames_left)):
        pass
    return frames_left


async def deep() -> Any:
    return near_the_limit(10) < 0


async def long() -> Any:
    return three_parts(5_000_000), one_part(5_000_000)


async def clients() -> Any:
    return left


async def app(scope: Any, receive: Any, send: Any) -> None:
    if scope["type"] != "http":
        return
    is_stream = scope["path"] == "/events"
    body = "data: 1\n\n" if is_stream else json.dumps(await globals()[scope["path"][1:]]())
    await send({"type": "http.response.start", "status": 200, "headers": [(b"content-type", b"text/event-stream")] * is_stream})
    await send({"type": "http.response.body", "body": body.encode(), "more_body": is_stream})
    if is_stream:
        left.extend([(await receive())["type"] for _ in range(2)])
