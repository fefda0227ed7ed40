"""FastAPI with pydantic 2 and cryptography."""

import hashlib
from datetime import date
from decimal import Decimal
from typing import Annotated, Any

from fastapi import BackgroundTasks, FastAPI, Form, UploadFile
from pydantic import BaseModel, Field

from with_asgi import ENDPOINTS, MIDDLEWARE, MOUNTS, lifespan

from . import probes

app = FastAPI(routes=[*MOUNTS], middleware=MIDDLEWARE, lifespan=lifespan)
for path, endpoint in ENDPOINTS.items():
    app.add_api_route(path, endpoint)


class Order(BaseModel):
    product: str = Field(pattern=r"^\w+$")
    price: Decimal
    due: date


@app.post("/orders")
def order(order: Order, tasks: BackgroundTasks) -> Order:
    tasks.add_task(print, "ordered")
    return order


@app.post("/form")
async def form(title: Annotated[str, Form()], file: UploadFile) -> Any:
    return {"title": title, "name": file.filename, "sum": hashlib.sha256(await file.read()).hexdigest()}


@app.get("/ciphers")
def ciphers() -> str:
    return repr(probes.ciphers())


@app.get("/tokens")
def tokens() -> str:
    return repr(probes.tokens())
