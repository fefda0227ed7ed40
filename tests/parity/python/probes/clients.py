"""The clients of HTTP."""

import asyncio
import os
from collections.abc import Callable
from typing import Any

PEER = os.environ["PEER"]
CLOSED = "http://127.0.0.1:1"


def _failure(call: Callable[[], object]) -> str:
    try:
        return f"no failure: {call()}"
    except Exception as error:
        return type(error).__name__


def with_urllib() -> Any:
    from urllib.request import urlopen

    answers = urlopen(f"{PEER}/redirect").read(), urlopen(f"{PEER}/echo", b"data").read()
    return answers, _failure(lambda: urlopen(f"{PEER}/gone")), _failure(lambda: urlopen(CLOSED))


def with_requests() -> Any:
    import requests

    with requests.Session() as session:
        return (
            session.get(f"{PEER}/redirect", cookies={"a": "b"}).json(),
            session.put(f"{PEER}/echo", data=(bytes([number]) * 100_000 for number in range(9))).json(),
            session.post(f"{PEER}/form", data={"title": "ü"}, files={"file": ("a.bin", bytes(900_000))}).json(),
            [len(session.request(method, PEER + path).content) for method in ("GET", "HEAD") for path in ("/gzip", "/stream", "/empty")],
            _failure(lambda: session.get(f"{PEER}/slow", timeout=0.05)),
            _failure(lambda: session.get(CLOSED)),
        )


def with_httpx() -> Any:
    import httpx

    with httpx.Client(base_url=PEER, timeout=60) as client:
        with client.stream("GET", "/stream") as unread:
            status = unread.status_code
        failures = _failure(lambda: client.get("/slow", timeout=0.05)), _failure(lambda: client.get(CLOSED))
        return status, client.post("/echo", json={"a": 1}).json(), failures


def with_aiohttp() -> Any:
    import aiohttp

    async def fetch(url: str) -> Any:
        async with aiohttp.ClientSession() as session, session.post(url, data=bytes(300_000)) as response:
            return await response.json()

    return asyncio.run(fetch(f"{PEER}/echo")), _failure(lambda: asyncio.run(fetch(CLOSED)))


def own_connections() -> Any:
    """None of them may go around the check."""
    import aiohttp
    import httpcore
    import urllib3

    def check(*_: object, **__: object) -> Any:
        raise LookupError

    connection = type("Checked", (urllib3.connection.HTTPConnection,), {"_new_conn": check})("127.0.0.1", 1)
    pool = httpcore.ConnectionPool(network_backend=type("Checked", (httpcore.NetworkBackend,), {"connect_tcp": check})())

    async def fetch() -> None:
        connector = type("Checked", (aiohttp.TCPConnector,), {"_wrap_create_connection": check})()
        async with aiohttp.ClientSession(connector=connector) as session:
            await session.get(PEER)

    return _failure(connection.connect), _failure(lambda: pool.request("GET", PEER)), _failure(lambda: asyncio.run(fetch()))
