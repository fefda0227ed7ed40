"""FastAPI with more concurrent requests than its pool has connections, and with the server of mcp_server.py mounted."""

import asyncio
import os
from collections.abc import Iterator
from typing import Annotated

import sqlalchemy
from fastapi import Depends, FastAPI, WebSocket
from mcp_server import server

barrier = asyncio.Barrier(40)
engine = sqlalchemy.create_engine("sqlite://", poolclass=sqlalchemy.QueuePool, pool_size=2, max_overflow=0, pool_timeout=3600)
tools = server.streamable_http_app()
app = FastAPI(lifespan=lambda _: server.session_manager.run())


async def crowd() -> None:
    await barrier.wait()


def connection() -> Iterator[sqlalchemy.Connection]:
    with engine.connect() as opened:
        yield opened


@app.get("/together", dependencies=[Depends(crowd)])
def together(database: Annotated[sqlalchemy.Connection, Depends(connection)]) -> str:
    return database.scalar(sqlalchemy.text("SELECT 'together'"))


@app.websocket("/process")
async def process(socket: WebSocket) -> None:
    await socket.accept()
    await socket.send_text(f"preloaded: {os.getpid() != IMPORTED_BY}")
    await socket.close()


IMPORTED_BY = os.getpid()
app.mount("/", tools)
