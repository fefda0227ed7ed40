"""The standard library and data files. Imports are late on purpose."""

from typing import Any


def dates() -> Any:
    from datetime import datetime
    from zoneinfo import ZoneInfo

    return datetime.strptime("2026-03-31 23:30 +0000", "%Y-%m-%d %H:%M %z").astimezone(ZoneInfo("Europe/Berlin")).isoformat()


def time_zones() -> Any:
    import os
    import sqlite3
    import time
    from datetime import datetime

    earlier, results = os.environ.get("TZ", "UTC"), []
    try:
        for zone in ("Asia/Tokyo", ":Australia/Sydney", "CET-1CEST,M3.5.0,M10.5.0/3", "UTC+3", "UTC"):
            os.environ["TZ"] = zone
            time.tzset()
            # Both times are 02:30 in central Europe.
            moments = [datetime.fromtimestamp(seconds) for seconds in (86_400, 1_792_888_200, 1_792_891_800)]
            results += [
                [(str(moment.astimezone()), moment.fold, moment.timestamp(), moment.astimezone().tzname()) for moment in moments],
                (time.timezone, time.altzone, time.daylight, time.tzname, time.ctime(86_400), datetime(2026, 7, 1).strftime("%s")),
                (time.mktime((2026, 1, 15, 12, 0, 0, 0, 0, -1)), time.strftime("%H %Z %z", time.localtime(1_782_864_000))),
                sqlite3.connect(":memory:").execute("select datetime('2026-07-01 12:00', 'localtime')").fetchone(),
            ]
    finally:
        os.environ["TZ"] = earlier
        time.tzset()
    return results


def date_formats() -> Any:
    from datetime import datetime

    formats = ["%l:%M %P", "%k|%-l|%0e|%-d|%_m|%5j", "%^a %^B %#p %10b", "100%% on %d %N %", "%c"]
    return [datetime(2026, 3, 5, hour, 7).strftime(text) for hour in (0, 15) for text in formats]


def copied_functions() -> Any:
    import copy
    import functools
    import os
    import pickle

    return len(copy.deepcopy(functools.partial(os.urandom, 4))()), pickle.loads(pickle.dumps(os.stat)) is os.stat


def codecs() -> Any:
    return b"\xe4\x80".decode("cp1252"), b"\xef\xbb\xbfa".decode("utf-8-sig"), "日本".encode("shift_jis"), "bücher.example".encode("idna")


def money() -> Any:
    from babel.numbers import format_currency

    return format_currency(1234.5, "EUR", locale="de_DE")


def spreadsheet() -> Any:
    import io

    import openpyxl

    book, file = openpyxl.Workbook(), io.BytesIO()
    book.active.append(["Größe", 1.5])
    book.save(file)
    return list(openpyxl.load_workbook(file).active.values)


def temporary_files() -> Any:
    import pathlib
    import shutil
    import tempfile
    import zipfile

    with tempfile.TemporaryDirectory() as name:
        top = pathlib.Path(name)
        shutil.copytree("templates", top / "a/b")
        (top / "a/b/page.html").rename(top / "a/page.txt")
        with open(top / "a/log", "a+") as log:
            log.writelines(["one\n", "two\n"])
            log.truncate(6)
            log.seek(0)
            lines = log.readlines()
        packed = zipfile.ZipFile(shutil.make_archive(f"{name}/all", "zip", top / "a"))
        found = sorted((str(path.relative_to(top)), path.is_dir() or path.stat().st_size > 0) for path in top.rglob("*"))
    return lines, sorted(packed.namelist()), found, top.exists()


def file_errors() -> Any:
    import os
    import tempfile

    def kind(call: Any, *arguments: Any) -> str:
        try:
            return repr(call(*arguments))
        except OSError as error:
            return type(error).__name__

    with tempfile.NamedTemporaryFile() as file:
        return [
            kind(open, "gone"),
            kind(open, "templates"),
            kind(open, file.name, "x"),
            kind(os.listdir, file.name),
            kind(os.mkdir, "/tmp"),
        ]


def permissions() -> Any:
    import os
    import pathlib
    import tempfile

    previous = os.umask(0o027)
    with tempfile.TemporaryDirectory() as name, open(f"{name}/file", "w+b") as file:
        os.mkdir(f"{name}/directory")
        modes = [os.umask(previous), os.stat(file.name).st_mode, os.stat(f"{name}/directory").st_mode]
        os.fchmod(file.fileno(), 0o604)
        os.chown(file.name, os.getuid(), -1)
        os.utime(file.fileno(), (5, 5))
        status = os.stat(file.name)
    return modes, status.st_mode, status.st_mtime, status.st_uid == os.geteuid(), pathlib.Path.home().is_absolute()


def file_offsets() -> Any:
    import os
    import tempfile

    with tempfile.TemporaryFile() as file:
        return os.pwrite(file.fileno(), b"abc", 2), os.pread(file.fileno(), 9, 1), file.tell()


def manifest_files() -> Any:
    import pathlib

    return (pathlib.Path(__file__).parent.parent / "private.env").read_text()


def package_data() -> Any:
    import importlib.metadata
    import importlib.resources
    import inspect

    import flask

    return (
        importlib.metadata.metadata("flask")["Name"],
        importlib.resources.files("certifi").joinpath("cacert.pem").is_file(),
        inspect.getsource(flask.jsonify)[:11],
    )


def pools() -> Any:
    import asyncio
    from concurrent.futures import ThreadPoolExecutor

    with ThreadPoolExecutor(2) as pool:
        return list(pool.map(abs, [-1, -2])), asyncio.run(asyncio.to_thread(asyncio.run, asyncio.sleep(0.001, "slept")))


def recursion() -> Any:
    import json

    def deeper(depth: int) -> int:
        return deeper(depth + 1)

    try:
        return deeper(0)
    except RecursionError:
        return len(json.dumps(json.loads("[" * 200 + "]" * 200)))


def loop_in_a_pool() -> Any:
    import asyncio
    from concurrent.futures import ThreadPoolExecutor

    async def outer() -> Any:
        with ThreadPoolExecutor() as pool:
            result = pool.submit(asyncio.run, asyncio.sleep(0.001, "inner")).result()
        return await asyncio.wait_for(asyncio.sleep(0.001, result), 60)

    return asyncio.run(outer())


def waits() -> Any:
    import asyncio
    import queue
    import threading
    import time

    async def hand_over() -> Any:
        items: queue.SimpleQueue[str] = queue.SimpleQueue()
        asyncio.get_running_loop().call_later(0.01, items.put, "from the loop")
        taken = await asyncio.gather(asyncio.to_thread(items.get), asyncio.to_thread(items.put, "from a thread"))
        return sorted([taken[0], await asyncio.to_thread(items.get, timeout=60)])

    start, lock = time.monotonic(), threading.Lock()
    with lock:
        ended = threading.Event().wait(0.05), lock.acquire(timeout=0.05)
    return ended, time.monotonic() - start >= 0.1, asyncio.run(hand_over())


def log_queue() -> Any:
    import logging.handlers
    import queue

    records, written = queue.Queue[logging.LogRecord](), queue.Queue[logging.LogRecord]()
    output, log, messages = logging.handlers.QueueHandler(written), logging.Logger("queued"), []
    output.setLevel(logging.ERROR)
    log.addHandler(logging.handlers.QueueHandler(records))
    listener = logging.handlers.QueueListener(records, output, respect_handler_level=True)
    for turn in range(2):
        log.error("before start %d", turn)
        messages.append(written.empty())
        listener.start()
        log.warning("below the level")
        log.error("after start")
        messages += [written.get(timeout=60).getMessage() for _ in range(2)]
        records.join()
        listener.stop()
    return messages


def numeric_hosts() -> Any:
    import socket

    try:
        return socket.getaddrinfo("localhost", 1, flags=socket.AI_NUMERICHOST)
    except socket.gaierror:
        return socket.getaddrinfo("127.0.0.1", 1, flags=socket.AI_NUMERICHOST)[0][4]


def error_page() -> Any:
    import json
    import sys

    from django.views.debug import ExceptionReporter

    try:
        return json.loads("{")
    except ValueError:
        return "JSONDecodeError" in ExceptionReporter(None, *sys.exc_info()).get_traceback_html()
