"""FastAPI with pydantic 2, and Django below /django."""

import asyncio
import hashlib
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import date
from decimal import Decimal
from typing import Annotated, Any

import anyio
import httpx
import uvicorn
from django.core.asgi import get_asgi_application
from fastapi import BackgroundTasks, FastAPI, Form, Request, UploadFile
from fastapi.responses import StreamingResponse
from fastapi.staticfiles import StaticFiles
from pydantic import BaseModel, Field

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "shop.settings")
SECRET = os.environ.get("SECRET", "dev")
PEER = os.environ["PEER"]
tokens: list[str] = []


@asynccontextmanager
async def lifespan(_: FastAPI) -> AsyncIterator[dict[str, Any]]:
    async with httpx.AsyncClient(base_url=PEER, timeout=60) as client:
        yield {"client": client}


app = FastAPI(lifespan=lifespan)
app.mount("/files", StaticFiles(directory="templates"))
app.mount("/django", get_asgi_application())


class Order(BaseModel):
    product: str = Field(pattern=r"^\w+$")
    price: Decimal
    due: date


@app.middleware("http")
async def mark(request: Request, call_next: Any) -> Any:
    response = await call_next(request)
    response.set_cookie("seen", request.method)
    return response


@app.get("/settings")
def settings(request: Request) -> Any:
    return {"secret": SECRET, "cookies": request.cookies}


@app.post("/orders")
def order(order: Order, tasks: BackgroundTasks) -> Order:
    tasks.add_task(print, "ordered")
    return order


@app.post("/form")
async def form(title: Annotated[str, Form()], file: UploadFile) -> Any:
    return {"title": title, "name": file.filename, "sum": hashlib.sha256(await file.read()).hexdigest()}


@app.get("/gather")
async def gather(request: Request) -> Any:
    responses = await asyncio.gather(*(request.state.client.get("/settings", headers={"cookie": f"n={n}"}) for n in range(5)))
    return [response.json() for response in responses]


@app.get("/stream")
async def stream() -> Any:
    async def pieces() -> AsyncIterator[str]:
        for number in range(20):
            await asyncio.sleep(0.001)
            yield f"{number}\n" * 30_000

    return StreamingResponse(pieces())


@app.get("/from-thread")
def from_thread() -> Any:
    return anyio.from_thread.run(asyncio.sleep, 0.001, "slept")


@app.get("/expiring")
async def expiring() -> Any:
    """The timer is due while no request runs."""
    found = list(tokens)
    tokens.append("expired")
    asyncio.get_running_loop().call_later(0.03, tokens.clear)
    return found


@app.get("/fail")
async def fail() -> None:
    raise RuntimeError("on purpose")


if __name__ == "__main__":
    uvicorn.run(app)
