"""Starts the program of the component: as the application of an App, or as the script of a Job or of an App with `listen`."""

import ast
import asyncio
import atexit
import functools
import importlib
import io
import logging
import os
import runpy
import site
import sys
import time
import traceback
from collections.abc import Callable
from typing import Any, NoReturn, TypedDict

from wit_world.imports import exit as host

from . import fork, preload, time_zone
from .files import modules, volume
from .files.tree import PROJECT, disk
from .net.listener import Listener, may_listen
from .patching import after_import, replace
from .serve import asgi, django_safety, django_static, listening, wsgi
from .serve.exchange import WAKE_METHOD, Exchange
from .warmup import warm_up

# What gunicorn and `flask run` look for.
USUAL_NAMES = ("app", "application", "create_app()", "make_app()")

# What CPython has loaded before a script starts. A module of the program hides any other one of the standard library.
LOADED_FIRST = frozenset([*sys.builtin_module_names, "__main__", "abc", "codecs", "encodings", "io", "os", "posixpath", "site", "stat"])


class Entry(TypedDict):
    module: str
    file: str
    # An attribute of the module, with literal arguments in parentheses if it makes the application.
    name: str | None
    # The directories of the project that are searched for modules.
    path: list[str]


def start(archive: memoryview) -> Entry:
    notes = disk.mount(archive)
    volume.attach()
    entry: Entry = notes["entry"]
    modules.native.update(notes["native"])
    sys.path[:] = [*entry["path"], "/python", "/packages"]
    sys.path_importer_cache.clear()
    own = {name.removesuffix(".py") for path in entry["path"] for name in os.listdir(path) if is_module(f"{path}/{name}")} - LOADED_FIRST
    for name in [name for name in sys.modules if name.partition(".")[0] in own]:
        del sys.modules[name]
    replace(logging, _startTime=time.time_ns())
    for stream in (sys.stdout, sys.stderr):
        replace(stream.buffer, write=functools.partial(write_all, stream.buffer.write))
    sys.argv[:1] = [entry["file"]]
    # Libraries call `Path.home()` when they are imported. Below /tmp, a program would lose its data without an error.
    os.environ.setdefault("HOME", PROJECT)
    replace(time, tzset=time_zone.tzset)
    time_zone.tzset()
    # Packages extend the path, or install hooks, through `.pth` files. `site` would read them with the unchanged `_io`.
    replace(site, io=io)
    if may_listen():
        listening.install()
    site.addsitedir("/packages")
    return entry


def write_all(write: Callable[[memoryview], int], data: bytes) -> int:
    """WASI writes at most 4,096 bytes at once, and an unbuffered text stream would drop the rest."""
    rest = whole = memoryview(data).cast("B")
    while rest:
        rest = rest[write(rest) :]
    return len(whole)


def is_module(path: str) -> bool:
    return path.endswith(".py") or os.path.isfile(f"{path}/__init__.py")


def find(entry: Entry) -> Any:
    module = importlib.import_module(entry["module"])
    names = [entry["name"]] if entry["name"] else USUAL_NAMES
    for name in names:
        try:
            found = functools.reduce(getattr, name.partition("(")[0].split("."), module)
        except AttributeError:
            continue
        if callable(found):
            return call(found, name) if "(" in name else found
    wanted = " or ".join(f"`{name}`" for name in names)
    raise LookupError(f"{entry['file']} has no {wanted} that can be called; name it, as in `shoal componentize {entry['module']}:api`")


def call(function: Callable[..., Any], text: str) -> Any:
    """The builder has checked that `text` is a call with literal arguments."""
    parsed: Any = ast.parse(text, mode="eval").body
    return function(*map(ast.literal_eval, parsed.args), **{option.arg: ast.literal_eval(option.value) for option in parsed.keywords})


class App:
    """A program whose top level has run."""

    def __init__(self, entry: Entry) -> None:
        self.loop = asyncio.new_event_loop()
        asyncio.set_event_loop(self.loop)
        self.uvicorn = listening.Uvicorn() if may_listen() else None
        self.application = find(entry)
        django_safety.check_start()
        self.is_asgi = asgi.is_asgi(self.application)
        if os.environ.get("DJANGO_SERVE_STATIC", "").lower() in ("1", "true"):
            self.application = django_static.wrap(self.application, self.is_asgi)
        if self.uvicorn:
            if not self.is_asgi:
                sys.exit(f"the application in {entry['file']} is not ASGI and starts no server; remove `listen` from the component")
            self.uvicorn.load(self.application)
        self.is_suspended = False

    def prepare(self) -> str | None:
        """Returns the reason and the fix if the program cannot be preloaded. It can serve in either case."""
        warm_up(self.application)
        reason = preload.suspend()
        self.is_suspended = reason is None
        return reason

    def serve(self) -> Callable[[Exchange], None]:
        """Runs once in each sandbox, so the connections that an ASGI lifespan opens are never in an image."""
        if self.is_suspended:
            fork.after_in_child()
        return asgi.Server(self.application, self.loop).call if self.is_asgi else self.call_wsgi

    def listen(self) -> NoReturn:
        assert self.uvicorn, "the component has `listen`"
        if self.is_suspended:
            fork.after_in_child()
        self.uvicorn.serve(self.loop)
        sys.exit()

    def call_wsgi(self, exchange: Exchange) -> None:
        if exchange.method == WAKE_METHOD:
            exchange.answer_wake()
        else:
            wsgi.call(self.application, exchange)


def run(entry: Entry) -> NoReturn:
    if name := entry["name"]:
        sys.exit(find({**entry, "name": name if "(" in name else f"{name}()"}))
    if "." not in entry["module"] or os.path.isfile(f"{os.path.dirname(entry['file'])}/__init__.py"):
        sys.path.insert(1, os.path.dirname(entry["file"]))
    runpy._run_module_as_main(entry["module"])  # type: ignore[attr-defined]
    # A file that only defines an application is served as without `listen`.
    script = sys.modules["__main__"]
    if may_listen() and not Listener.has_listened and any(hasattr(script, name.removesuffix("()")) for name in USUAL_NAMES):
        sys.modules.setdefault(entry["module"], script)
        App(entry).listen()
    sys.exit()


def report(failure: BaseException) -> None:
    """Prints a traceback from the first frame of the program on."""
    frames = failure.__traceback__
    while frames and ("shoal_" in (file := frames.tb_frame.f_code.co_filename) or not file.startswith(("/app/", "/packages/"))):
        frames = frames.tb_next
    if sys.excepthook is sys.__excepthook__:
        print("".join(traceback.format_exception(type(failure), failure, frames)), end="", file=sys.stderr)
    else:
        sys.excepthook(type(failure), failure, frames)


def end(cause: BaseException) -> NoReturn:
    """Ends the sandbox, as `cause` ends a process."""
    code = cause.code if isinstance(cause, SystemExit) else 1
    if not isinstance(cause, SystemExit):
        report(cause)
    elif not isinstance(code, int | None):
        print(code, file=sys.stderr)
        code = 1
    atexit._run_exitfuncs()
    sys.stdout.flush()
    sys.stderr.flush()
    host.exit_with_code(int(code or 0) & 0xFF)
    raise cause


@after_import("getpass")
def name_user(getpass: Any) -> None:
    """A sandbox has no database of users."""
    names = ("LOGNAME", "USER", "LNAME", "USERNAME")
    replace(getpass, getuser=lambda: next(filter(None, map(os.environ.get, names)), "nobody"))


@after_import("zoneinfo")
def add_time_zones(zoneinfo: Any) -> None:
    zoneinfo.reset_tzpath([time_zone.ZONES])
