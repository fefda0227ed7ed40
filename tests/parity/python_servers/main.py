"""An ASGI application with many requests, event streams and WebSockets at once. The project lists no server."""

import asyncio
import contextlib
import os
import threading
from collections.abc import AsyncIterator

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
            print("a stream has closed")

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


handlers = (together, nested, brief, client, echo, events, relay)
routes = [Route(f"/{handler.__name__}", handler, methods=["GET", "POST"]) for handler in handlers]
app = Starlette(routes=[*routes, WebSocketRoute("/chat", chat)], lifespan=lifespan)
