"""The service of `bench python`: a check of a header, and a list of 2 kB."""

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


@app.get("/orders")
def orders():
    if request.headers.get("authorization") != "Bearer t":
        return {}, 401
    status = request.args.get("status")
    found = [order for order in ORDERS if order["status"] == status][:20]
    return [{**order, "url": f"/orders/{order['id']}"} for order in found]
