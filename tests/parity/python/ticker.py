"""A program for one process. It connects to a database when it starts, and sends it KEY at every tick."""

import asyncio
import os
from typing import Any

KEY = os.environ["KEY"]
if not KEY:
    raise ValueError("KEY is empty")
visits = 0


async def tick(database: asyncio.StreamWriter) -> None:
    while True:
        await asyncio.sleep(0.05)
        database.write(KEY.encode())


async def serve(scope: Any, _: Any, send: Any) -> None:
    global visits
    if scope["type"] == "http":
        visits += 1
        await send({"type": "http.response.start", "status": 500 if KEY == "x" else 200})
        await send({"type": "http.response.body", "body": f"{KEY} {visits}".encode()})
        return
    try:
        _, database = await asyncio.open_connection("127.0.0.1", int(os.environ["DATABASE"]))
    except OSError as error:
        await send({"type": "lifespan.startup.failed", "message": str(error)})
        return
    await send({"type": "lifespan.startup.complete"})
    await tick(database)


# `shoal init` does not recognize this as ASGI, so the sandbox has no `listen`, and the node must wake it for its timers.
app = serve
