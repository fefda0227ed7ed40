"""Starlette, with Django below /django. native/with_fastapi.py serves the same endpoints."""

import asyncio
import hashlib
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import anyio
import httpx
import uvicorn
from django.core.asgi import get_asgi_application
from starlette.applications import Starlette
from starlette.datastructures import UploadFile
from starlette.middleware import Middleware
from starlette.middleware.base import BaseHTTPMiddleware
from starlette.requests import Request
from starlette.responses import JSONResponse, StreamingResponse
from starlette.routing import Mount, Route
from starlette.staticfiles import StaticFiles

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "shop.settings")
SECRET = os.environ.get("SECRET", "dev")
PEER = os.environ["PEER"]
tokens: list[str] = []


@asynccontextmanager
async def lifespan(_: Starlette) -> AsyncIterator[dict[str, Any]]:
    async with httpx.AsyncClient(base_url=PEER, timeout=60) as client:
        yield {"client": client}


async def mark(request: Request, call_next: Any) -> Any:
    response = await call_next(request)
    response.set_cookie("seen", request.method)
    return response


def settings(request: Request) -> Any:
    return JSONResponse({"secret": SECRET, "cookies": request.cookies})


async def form(request: Request) -> Any:
    fields = await request.form()
    file = fields["file"]
    assert isinstance(file, UploadFile)
    return JSONResponse({"title": fields["title"], "name": file.filename, "sum": hashlib.sha256(await file.read()).hexdigest()})


async def gather(request: Request) -> Any:
    responses = await asyncio.gather(*(request.state.client.get("/settings", headers={"cookie": f"n={n}"}) for n in range(5)))
    return JSONResponse([response.json() for response in responses])


async def stream(request: Request) -> Any:
    async def pieces() -> AsyncIterator[str]:
        for number in range(20):
            await asyncio.sleep(0.001)
            yield f"{number}\n" * 30_000

    return StreamingResponse(pieces())


def from_thread(request: Request) -> Any:
    return JSONResponse(anyio.from_thread.run(asyncio.sleep, 0.001, "slept"))


async def expiring(request: Request) -> Any:
    """The timer is due while no request runs."""
    found = list(tokens)
    tokens.append("expired")
    asyncio.get_running_loop().call_later(0.03, tokens.clear)
    return JSONResponse(found)


async def fail(request: Request) -> None:
    raise RuntimeError("on purpose")


ENDPOINTS = {"/settings": settings, "/gather": gather, "/stream": stream, "/from-thread": from_thread, "/expiring": expiring, "/fail": fail}
MOUNTS = [Mount("/files", StaticFiles(directory="templates")), Mount("/django", get_asgi_application())]
MIDDLEWARE = [Middleware(BaseHTTPMiddleware, dispatch=mark)]

routes = [Route(path, endpoint) for path, endpoint in ENDPOINTS.items()]
app = Starlette(routes=[*routes, Route("/form", form, methods=["POST"]), *MOUNTS], middleware=MIDDLEWARE, lifespan=lifespan)

if __name__ == "__main__":
    uvicorn.run(app)
