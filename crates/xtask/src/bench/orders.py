"""The service of `bench python` and `bench frameworks`: a check of a header, and a list of 2 kB."""

import time

from flask import Flask, request

ORDERS = [
    {
        "id": number,
        "customer": f"customer {number}",
        "status": "open" if number % 2 else "paid",
        "total": number * 1.5,
        "tags": ["a", "b"],
    }
    for number in range(200)
]

app = Flask(__name__)


@app.get("/")
def edition():
    return "EDITION"


@app.get("/report")
def report() -> str:
    """Slow enough for a client to give up."""
    time.sleep(0.2)
    return "done"


@app.get("/orders")
def orders():
    if request.headers.get("authorization") != "Bearer t":
        return {}, 401
    status = request.args.get("status")
    found = [order for order in ORDERS if order["status"] == status][:20]
    return [{**order, "url": f"/orders/{order['id']}"} for order in found]
