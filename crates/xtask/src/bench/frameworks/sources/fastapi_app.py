"""A service on FastAPI with one JSON route."""

from fastapi import FastAPI
from pydantic import BaseModel

app = FastAPI()


class Order(BaseModel):
    id: int
    status: str


@app.get("/")
async def order(status: str = "open") -> Order:
    return Order(id=1, status=status)
