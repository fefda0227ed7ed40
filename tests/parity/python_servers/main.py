"""An ASGI application with many requests, event streams and WebSockets at once. The project lists no server."""

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator

import sqlalchemy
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


routes = [Route(f"/{handler.__name__}", handler, methods=["GET", "POST"]) for handler in (together, client, echo, events, relay)]
app = Starlette(routes=[*routes, WebSocketRoute("/chat", chat)], lifespan=lifespan)
