"""An ASGI application with many requests, event streams and WebSockets at once. The project lists no server."""

import asyncio
import contextlib
import logging.config
import os
import tempfile
import threading
from collections.abc import AsyncIterator
from sqlite3 import connect as open_database  # With the usual spelling, `shoal init` would add a Volume.

import anyio.from_thread
import sqlalchemy
from asgiref.sync import async_to_sync, sync_to_async
from starlette.applications import Starlette
from starlette.concurrency import run_in_threadpool
from starlette.requests import Request
from starlette.responses import PlainTextResponse, Response, StreamingResponse
from starlette.routing import Route, WebSocketRoute
from starlette.websockets import WebSocket
from websockets.asyncio.client import connect

# The barrier opens only when this many requests are inside.
CROWD = 40

barrier = asyncio.Barrier(CROWD)
sockets: set[WebSocket] = set()
streams: set[asyncio.Queue[str]] = set()
engine = sqlalchemy.create_engine("sqlite://", poolclass=sqlalchemy.QueuePool, pool_size=2, max_overflow=0, pool_timeout=3600)

# As Litestar configures it.
outputs = {"console": {"class": "logging.StreamHandler"}, "queue": {"class": "logging.handlers.QueueHandler", "handlers": ["console"]}}
logging.config.dictConfig({"version": 1, "disable_existing_loggers": False, "handlers": outputs, "root": {"handlers": ["queue"]}})
logging.getHandlerByName("queue").listener.start()


@contextlib.asynccontextmanager
async def lifespan(_: Starlette) -> AsyncIterator[None]:
    yield
    await asyncio.sleep(0)
    print(f"the lifespan of {os.environ.get('RELEASE')} has ended")


async def together(_: Request) -> Response:
    """All requests then need the small pool across several pieces of work, as with a dependency of FastAPI."""
    await barrier.wait()
    connection = await run_in_threadpool(engine.connect)
    answer = await run_in_threadpool(connection.scalar, sqlalchemy.text("SELECT 'together'"))
    await run_in_threadpool(connection.close)
    return PlainTextResponse(answer)


class Session(threading.local):
    def __init__(self) -> None:
        self.user = "nobody"


async def nested(_: Request) -> Response:
    """Other work runs while the first waits, as when a Django view calls the channel layer in a transaction."""
    session, lock, seen = Session(), threading.RLock(), []

    def look(name: str) -> None:
        if is_free := lock.acquire(blocking=False):
            lock.release()
        seen.append(f"{name}: {session.user} {is_free}")

    def other() -> None:
        look("other")
        session.user = "bob"

    async def meanwhile() -> None:
        await run_in_threadpool(other)
        await sync_to_async(look)("inner")

    def first() -> None:
        session.user = "alice"
        with lock:
            async_to_sync(meanwhile)()
        look("first")

    await sync_to_async(first)()
    return PlainTextResponse(", ".join(seen))


async def brief(_: Request) -> Response:
    """No other work starts during a short wait, so SQLite would not be locked."""
    steps = []

    def save() -> None:
        steps.append("(")
        async_to_sync(asyncio.sleep)(0)
        steps.append(")")

    await asyncio.gather(*(sync_to_async(save, thread_sensitive=False)() for _ in range(3)))
    return PlainTextResponse("".join(steps))


async def borrowers(_: Request) -> Response:
    """More pieces of work need the pool than fit on one stack. Its holders await, and return their connection from another task."""

    async def borrow() -> int:
        await run_in_threadpool(int)
        await asyncio.sleep(0.001)
        connection = await run_in_threadpool(engine.connect)
        await asyncio.sleep(0.001)
        answer = await run_in_threadpool(connection.scalar, sqlalchemy.text("SELECT 1"))
        await asyncio.create_task(run_in_threadpool(connection.close))
        return answer

    return PlainTextResponse(str(sum(await asyncio.gather(*(borrow() for _ in range(100))))))


async def writers(_: Request) -> Response:
    """Each transaction is open across an `await`, and so is the cursor of a reader."""

    async def write(number: int) -> None:
        with contextlib.closing(open_database(path, timeout=0 if number % 2 else 3600)) as database:
            if number % 2:
                database.execute("PRAGMA busy_timeout = 3600000")
                await run_in_threadpool(database.execute, "INSERT INTO notes VALUES (?)", [number])
            else:
                await run_in_threadpool(database.executemany, "INSERT INTO notes VALUES (?)", iter([[number], [0]]))
            await asyncio.sleep(0.001)
            await run_in_threadpool(database.commit)
            assert database.execute("PRAGMA busy_timeout").fetchall() == [(3_600_000,)]

    async def read() -> None:
        rows = reader.execute("SELECT * FROM notes")
        await asyncio.sleep(0.01)
        await run_in_threadpool(rows.fetchall)

    with tempfile.TemporaryDirectory() as directory, contextlib.closing(open_database(path := f"{directory}/notes")) as reader:
        reader.executescript("CREATE TABLE notes (number); INSERT INTO notes VALUES (0), (0)")
        await asyncio.gather(read(), *map(write, range(50)))
        return PlainTextResponse(str(reader.execute("SELECT count(*), sum(number) FROM notes").fetchone()))


async def waiters(_: Request) -> Response:
    """As natively, 40 functions can wait at once, and the others start later. The last of each group needs a thread to end the wait."""
    group = asyncio.Barrier(CROWD)

    async def meet() -> None:
        if await group.wait() == CROWD - 1:
            await asyncio.to_thread(int)

    return PlainTextResponse(str(len(await asyncio.gather(*(run_in_threadpool(anyio.from_thread.run, meet) for _ in range(3 * CROWD))))))


async def failure(_: Request) -> Response:
    raise KeyError("a private detail")


async def client(request: Request) -> Response:
    return PlainTextResponse(f"{request.url.scheme} {request.client.host}")


async def echo(request: Request) -> Response:
    return Response(await request.body())


async def events(_: Request) -> Response:
    async def stream() -> AsyncIterator[str]:
        streams.add(queue := asyncio.Queue())
        try:
            yield "data: open\n\n"
            while True:
                yield f"data: {await queue.get()}\n\n"
        finally:
            streams.remove(queue)
            logging.warning("a stream has closed")

    return StreamingResponse(stream(), media_type="text/event-stream")


async def chat(socket: WebSocket) -> None:
    await socket.accept()
    sockets.add(socket)
    async for message in socket.iter_text():
        for queue in streams:
            queue.put_nowait(message)
        await asyncio.gather(*(other.send_text(message) for other in sockets), return_exceptions=True)
    sockets.remove(socket)
    print("a socket has closed")


async def relay(request: Request) -> Response:
    """A client of its own route."""
    async with connect(f"ws://{request.url.hostname}/chat", host="127.0.0.1", port=int(os.environ["GATEWAY_PORT"])) as socket:
        await socket.send("news")
        return PlainTextResponse(await socket.recv())


handlers = (together, nested, brief, borrowers, writers, waiters, failure, client, echo, events, relay)
routes = [Route(f"/{handler.__name__}", handler, methods=["GET", "POST"]) for handler in handlers]
app = Starlette(routes=[*routes, WebSocketRoute("/chat", chat)], lifespan=lifespan, debug=True)
