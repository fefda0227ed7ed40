"""An HTTP server that answers JSON with JSON. `app` is any application of WSGI or ASGI."""

import os
from urllib.request import urlopen

from flask import Flask, request

# Set by `env` in app.yaml.
GREETING = os.environ.get("GREETING", "Hello")

app = Flask(__name__)


def greet(name: str) -> dict[str, str]:
    return {"message": f"{GREETING}, {name}!"}


@app.get("/")
def greet_world() -> dict[str, str]:
    return greet("world")


@app.post("/")
def greet_by_name() -> tuple[dict[str, str], int]:
    question = request.get_json(force=True, silent=True)
    if not isinstance(question, dict) or "name" not in question:
        return {"message": 'expected JSON like {"name": "Ada"}'}, 400
    return greet(question["name"]), 200


@app.post("/visits")
def count_visit() -> dict[str, int]:
    # `counters` is the link to the Store in app.yaml.
    with urlopen("http://counters.internal/visits?add=1", data=b"") as response:
        return {"visits": int(response.read())}
