"""Uses generators, files, output and the network at the top level, and reports what a sandbox has inherited."""

import contextlib
import http.client
import importlib.util
import json
import os
import random
import secrets
import socket
import sqlite3
import ssl
import tempfile
import time
import uuid
from pathlib import Path
from typing import Any

unseeded, seeded = random.Random(), random.Random(7)
events: list[str] = []
POOLS = {"pool": secrets.token_bytes, "nonces": ssl.RAND_bytes}
pool = POOLS[os.environ["KEEP"]](256) if os.environ["KEEP"] in POOLS else b""


def client_hello() -> bytes:
    outgoing = ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).wrap_bio(ssl.MemoryBIO(), outgoing, server_hostname="peer").do_handshake()
    return outgoing.read()


def draw() -> dict[str, object]:
    hello = client_hello()
    drawn = {
        "random": random.random(),
        "Random()": unseeded.random(),
        "secrets": secrets.token_hex(),
        "pool": (pool or os.urandom(16)).hex(),
        "sqlite": sqlite3.connect(":memory:").execute("select random()").fetchone()[0],
        "uuid": uuid.uuid4().hex,
        "tempfile": tempfile.mkdtemp(),
        "ssl": ssl.RAND_bytes(16).hex(),
        "TLS nonce": hello[11:43].hex(),
        # The key shares come from another generator of OpenSSL. They follow the nonce and the session ID.
        "TLS keys": hello[76:].hex(),
    }
    if importlib.util.find_spec("cryptography"):
        import bcrypt
        from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

        drawn |= {"cryptography": X25519PrivateKey.generate().private_bytes_raw().hex(), "bcrypt": bcrypt.gensalt().decode()}
    return drawn


def connect() -> socket.socket:
    return socket.create_connection(("127.0.0.1", int(os.environ["PORT"])))


def get(client: http.client.HTTPConnection, path: str) -> http.client.HTTPResponse:
    client.request("GET", path)
    return client.getresponse()


idle, busy = (http.client.HTTPConnection("127.0.0.1", int(os.environ["PORT"])) for _ in range(2))
get(idle, "/").read()
get(busy, "/unfinished")
resources: dict[str, Any] = {"socket": connect(), "response": busy, "sqlite": sqlite3.connect("file:/data/empty?immutable=1", uri=True)}
for name, resource in resources.items():
    if name != os.environ["KEEP"]:
        resource.close()

os.register_at_fork(before=lambda: events.append("before"), after_in_parent=lambda: events.append("parent"))
os.register_at_fork(after_in_child=lambda: events.append("child"))
draw()
TOP_LEVEL, TOKEN, PID, STARTED = uuid.uuid4().hex, os.environ["TOKEN"], os.getpid(), time.monotonic()
Path("/tmp/note").write_text(Path("/data/note").read_text())
print("the top level prints", flush=True)
print("and leaves this in the buffer", end="")


async def app(scope: dict[str, Any], receive: Any, send: Any) -> None:
    if scope["type"] == "lifespan":
        await receive()
        events.append("lifespan")
        scope["state"]["connection"] = connect()
        await send({"type": "lifespan.startup.complete"})
        return
    has_clock_advanced = time.monotonic() >= STARTED
    print("a request prints", flush=True)
    state = {
        "events": events,
        "forked": os.getpid() != PID,
        "clock": has_clock_advanced,
        "seeded": seeded.random() == random.Random(7).random(),
        "files": [Path("/data/note").read_text(), Path("/tmp/note").read_text()],
        "peer": get(idle, "/").read().decode(),
    }
    Path("/tmp/note").write_text("changed")
    report = {"topLevel": TOP_LEVEL, "token": TOKEN, "state": state, "drawn": draw()}
    await send({"type": "http.response.start", "status": 200})
    await send({"type": "http.response.body", "body": json.dumps(report).encode()})
