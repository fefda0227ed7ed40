"""Calls an application of ASGI 3, as uvicorn does. Its loop runs while the sandbox has a request, or is woken by the node."""

import asyncio
import contextlib
import contextvars
import inspect
import os
import sys
from typing import Any
from urllib.parse import unquote

from ..net.channels import Channel, channels, numbers
from .exchange import WAKE_METHOD, Exchange

type Message = dict[str, Any]

# How long the tasks that a request has started go on after it. The sandbox takes no other request meanwhile.
AFTER_RESPONSE_SECONDS = 10

# How many rounds a loop gets before a request, for what has become due while it rested.
CATCH_UP_ROUNDS = 16

# The node wakes a sandbox with `reuse.keepRunning` at least this often.
WAKE_SECONDS_MAX = 1.0

# WASI has no event for a client that leaves, so an application that waits for it checks the response this often.
DISCONNECT_CHECK_SECONDS = 0.25

VERSIONS = {"version": "3.0", "spec_version": "2.4"}

# From version 2.4, frameworks wait for `send` to fail, and never notice that the client of a silent stream has left.
# With version 2.3 they call `receive` during the response, which would consume a body. So a scope gets it when no body is left.
LISTENING = {"spec_version": "2.3"}

current: contextvars.ContextVar[Request] = contextvars.ContextVar("request")


def is_asgi(application: Any) -> bool:
    if inspect.iscoroutinefunction(application) or inspect.iscoroutinefunction(type(application).__call__):
        return True
    try:
        return list(inspect.signature(application).parameters)[:3] == ["scope", "receive", "send"]
    except ValueError:
        return False


class Request:
    def __init__(self, exchange: Exchange) -> None:
        self.exchange = exchange
        self.is_read = False
        has_body = exchange.method != "GET" or any(name in ("content-length", "content-type") for name, _ in exchange.headers)
        self.versions = VERSIONS | ({} if has_body else LISTENING)
        self.reading = asyncio.Lock()
        self.writing = asyncio.Lock()
        self.ended = asyncio.Event()
        self.waits: set[asyncio.Future[None]] = set()

    def scope(self, state: dict[str, Any]) -> Message:
        exchange = self.exchange
        headers = [(name.encode(), value) for name, value in exchange.headers if name not in ("host", "cookie")]
        # HTTP/2 sends each cookie by itself.
        if cookies := [value for name, value in exchange.headers if name == "cookie"]:
            headers.append((b"cookie", b"; ".join(cookies)))
        return {
            "type": "http",
            "asgi": self.versions,
            "http_version": "1.1",
            "method": exchange.method,
            "scheme": exchange.scheme,
            "root_path": "",
            "path": unquote(exchange.path),
            "raw_path": exchange.path.encode(),
            "query_string": exchange.query.encode(),
            "headers": [(b"host", exchange.authority.encode()), *headers],
            "client": (exchange.client(), 0),
            "server": exchange.server(),
            "state": state.copy(),
        }

    async def wait(self, channel: Channel, for_writing: bool) -> None:
        """Until the channel is ready, or the request has ended."""
        loop, descriptor = asyncio.get_running_loop(), next(numbers)
        add, remove = (loop.add_writer, loop.remove_writer) if for_writing else (loop.add_reader, loop.remove_reader)
        ready: asyncio.Future[None] = loop.create_future()
        channels[descriptor] = channel
        add(descriptor, lambda: None if ready.done() else ready.set_result(None))
        self.waits.add(ready)
        try:
            await ready
        finally:
            self.waits.discard(ready)
            remove(descriptor)
            del channels[descriptor]

    async def receive(self) -> Message:
        async with self.reading:
            while not (self.is_read or self.ended.is_set()):
                try:
                    piece = self.exchange.body().read(blocks=False)
                except OSError:
                    self.ended.set()
                    break
                self.is_read = piece is None
                self.versions.update(LISTENING if self.is_read else {})
                if piece != b"":
                    return {"type": "http.request", "body": piece or b"", "more_body": not self.is_read}
                await self.wait(self.exchange.body(), for_writing=False)
        while not (self.ended.is_set() or self.exchange.has_client_left()):
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(DISCONNECT_CHECK_SECONDS):
                    await self.ended.wait()
        return {"type": "http.disconnect"}

    async def send(self, message: Message) -> None:
        try:
            await self.write(message)
        except OSError:
            if self.versions == VERSIONS or self.ended.is_set() or not self.exchange.has_client_left():
                raise
            # Version 2.3 reports this through `receive`. If the application ignores that, its next message fails.
            self.ended.set()
            await asyncio.sleep(DISCONNECT_CHECK_SECONDS)

    async def write(self, message: Message) -> None:
        exchange = self.exchange
        expected = "http.response.body" if exchange.has_answered else "http.response.start"
        if message["type"] != expected or exchange.is_finished:
            raise RuntimeError(f"Unexpected ASGI message '{message['type']}'")
        if not exchange.has_answered:
            exchange.start(message["status"], [(bytes(name).decode("latin-1"), bytes(value)) for name, value in message.get("headers", ())])
            return
        async with self.writing:
            rest = memoryview(message.get("body", b""))
            while exchange.outgoing and rest and (rest := rest[exchange.outgoing.write(rest) :]):
                await self.wait(exchange.outgoing, for_writing=True)
            if not message.get("more_body"):
                exchange.finish()
                self.ended.set()

    async def end(self) -> None:
        """Afterwards no task looks at the streams of the request."""
        self.ended.set()
        for wait in self.waits:
            wait.cancel()
        while self.waits:
            await asyncio.sleep(0)


class Server:
    def __init__(self, application: Any, loop: asyncio.AbstractEventLoop) -> None:
        self.application = application
        self.loop = loop
        self.state: dict[str, Any] = {}
        self.lifespan: asyncio.Task[None] | None = None
        self.keeps_running = "SHOAL_KEEP_RUNNING" in os.environ
        self.warns_of_timers = not self.keeps_running
        self.active_at = loop.time()
        loop.run_until_complete(self.start())

    async def start(self) -> None:
        """A sandbox ends without notice, so there is no shutdown."""
        started: asyncio.Future[Message] = self.loop.create_future()
        events: asyncio.Queue[Message] = asyncio.Queue()
        events.put_nowait({"type": "lifespan.startup"})

        async def send(message: Message) -> None:
            started.set_result(message)

        async def live() -> None:
            try:
                await self.application({"type": "lifespan", "asgi": dict(VERSIONS), "state": self.state}, events.get, send)
            except Exception:
                # This is how an application says that it has no lifespan.
                return

        self.lifespan = asyncio.create_task(live())
        outcomes: list[asyncio.Future[Any]] = [started, self.lifespan]
        await asyncio.wait(outcomes, return_when=asyncio.FIRST_COMPLETED)
        if started.done() and started.result()["type"] == "lifespan.startup.failed":
            raise RuntimeError(f"the application has failed to start: {started.result().get('message', '')}")

    def call(self, exchange: Exchange) -> None:
        if exchange.method == WAKE_METHOD:
            exchange.answer_wake(self.wake())
        else:
            self.serve(exchange)
        if self.warns_of_timers and self.next_timer() is not None:
            self.warns_of_timers = False
            print("warning: tasks are suspended until the next request; to keep them running, set `reuse.keepRunning`", file=sys.stderr)

    def next_timer(self) -> float | None:
        loop: Any = self.loop
        return min((timer.when() for timer in loop._scheduled if not timer.cancelled()), default=None)

    def seconds_until_work(self) -> float:
        loop: Any = self.loop
        if loop._ready or getattr(loop, "_work", None) or loop._selector.select(0):
            return 0
        due = self.next_timer()
        return WAKE_SECONDS_MAX if due is None else min(max(due - self.loop.time(), 0), WAKE_SECONDS_MAX)

    def wake(self) -> float:
        """Runs what is due, and returns the seconds until the next call. Waiting here would keep requests out of the sandbox."""
        loop: Any = self.loop
        if self.seconds_until_work() == 0:
            self.catch_up()
            self.active_at = self.loop.time()
        # Sockets are polled, at an interval that doubles while they are silent.
        poll_in = self.loop.time() - self.active_at if loop._selector.get_map() else WAKE_SECONDS_MAX
        return min(self.seconds_until_work(), poll_in)

    def serve(self, exchange: Exchange) -> None:
        self.catch_up()
        request = Request(exchange)
        task = self.loop.create_task(self.answer(request))
        try:
            self.loop.run_until_complete(task)
        finally:
            if not task.done() or request.waits:
                task.cancel()
                self.loop.run_until_complete(request.end())
            request.ended.set()

    def catch_up(self) -> None:
        """A request must not find what a timer should have removed, or a connection that its peer has closed."""
        loop: Any = self.loop
        if not (loop._ready or loop._scheduled or loop._selector.get_map()):
            return
        for _ in range(CATCH_UP_ROUNDS):
            loop.stop()
            loop.run_forever()
            due = self.next_timer()
            if not (loop._ready or getattr(loop, "_work", None) or (due is not None and due <= loop.time())):
                return

    async def answer(self, request: Request) -> None:
        current.set(request)
        exchange = request.exchange
        try:
            await self.application(request.scope(self.state), request.receive, request.send)
            if not (exchange.is_finished or exchange.has_client_left()):
                raise RuntimeError("the application has returned without finishing its response")
        finally:
            exchange.fail_if_unanswered()
            if exchange.is_finished and not self.keeps_running and self.tasks_of(request):
                await self.finish_tasks(request)

    def tasks_of(self, request: Request) -> list[asyncio.Task[Any]]:
        return [task for task in asyncio.all_tasks() if task is not asyncio.current_task() and task.get_context().get(current) is request]

    async def finish_tasks(self, request: Request) -> None:
        deadline = self.loop.time() + AFTER_RESPONSE_SECONDS
        while (tasks := self.tasks_of(request)) and self.loop.time() < deadline:
            await asyncio.wait(tasks, timeout=deadline - self.loop.time())
        for task in tasks:
            name = getattr(task.get_coro(), "__qualname__", task.get_name())
            advice = "set `reuse.keepRunning`, or hand long work to a Queue"
            print(f"warning: the task `{name}` has kept its sandbox for {AFTER_RESPONSE_SECONDS} s, and rests; {advice}", file=sys.stderr)
