"""The exports of the component. componentize-py imports this module, and saves the memory."""

import functools
import struct
from collections.abc import Callable

import _shoal
import wit_world
from componentize_py_types import Err
from shoal_sandbox import snapshot
from wit_world import exports
from wit_world.imports import wasi_http_types as wasi

snapshot.prepare()

from asyncio import CancelledError  # noqa: E402

from shoal_sandbox import compiler, futures, program, sampling  # noqa: E402
from shoal_sandbox.files.temporary import warn_of_kept_file  # noqa: E402
from shoal_sandbox.net.listener import may_listen  # noqa: E402
from shoal_sandbox.serve import django_safety  # noqa: E402
from shoal_sandbox.serve.exchange import Exchange  # noqa: E402

SCRIPT_IS_NOT_PRELOADED = "with `listen`, a file runs as a script; name its ASGI application, as in `main:app`, or remove `--preload`"


def archive() -> memoryview:
    return _shoal.memory(*struct.unpack("<II", snapshot.ARCHIVE_PLACE))


@functools.cache
def entry() -> program.Entry:
    return program.start(archive())


@functools.cache
def app() -> program.App:
    return program.App(entry())


class WitWorld(wit_world.WitWorld):
    def shoal_prepare(self) -> None:
        try:
            reason = SCRIPT_IS_NOT_PRELOADED if may_listen() and not entry()["name"] else app().prepare()
        except BaseException as cause:
            program.end(cause)
        if reason:
            raise Err(reason)

    def shoal_memory(self, page: int) -> bytes:
        raise AssertionError("the builder's `preloading` module replaces this export")


class IncomingHandler(exports.IncomingHandler):
    application: Callable[[Exchange], None] | None = None

    def handle(self, request: wasi.IncomingRequest, response_out: wasi.ResponseOutparam) -> None:
        try:
            self.application = self.application or app().serve()
            sampling.resume()
            futures.catch_up()
            exchange = Exchange(request, response_out)
            try:
                django_safety.check_request(exchange.authority, exchange.headers)
                self.application(exchange)
            except (Exception, CancelledError) as failure:
                program.report(failure)
            exchange.close()
            warn_of_kept_file()
        except BaseException as cause:
            program.end(cause)


class Run(exports.Run):
    def run(self) -> None:
        if not archive():
            return compiler.compile_all()
        try:
            if may_listen() and entry()["name"]:
                app().listen()
            program.run(entry())
        except BaseException as cause:
            program.end(cause)
