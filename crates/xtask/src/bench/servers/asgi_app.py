"""A small response, and one that awaits a second."""

import asyncio

from fastapi import FastAPI

app = FastAPI()


@app.get("/")
async def order() -> list[str]:
    return ["an", "order"]


@app.get("/wait")
async def wait() -> list[str]:
    await asyncio.sleep(1)
    return ["an", "order"]
