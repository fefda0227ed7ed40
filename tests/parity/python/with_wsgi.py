"""Flask, with Django below /django."""

import gzip
import hashlib
import os
import time
from collections.abc import Iterator
from typing import Any

from django.core.wsgi import get_wsgi_application
from flask import Flask, Response, redirect, render_template, request, send_file, session
from werkzeug.middleware.dispatcher import DispatcherMiddleware

from probes import PROBES

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "shop.settings")

flask = Flask(__name__)
flask.secret_key = os.environ.get("SECRET", "dev")
app = DispatcherMiddleware(flask, {"/django": get_wsgi_application()})


@flask.get("/settings")
def settings() -> Any:
    return {"secret": flask.secret_key, "client": request.remote_addr, "scheme": request.scheme}


@flask.get("/probes")
def probes() -> Any:
    return list(PROBES)


@flask.get("/probes/<name>")
def probe(name: str) -> str:
    return repr(PROBES[name]())


@flask.route("/echo", methods=["GET", "POST", "PUT", "DELETE"])
def echo() -> Any:
    body = hashlib.sha256(request.get_data()).hexdigest()
    return {"method": request.method, "query": request.args.to_dict(flat=False), "cookies": request.cookies, "body": body}


@flask.post("/form")
def form() -> Any:
    file = request.files["file"]
    return {"title": request.form["title"], "name": file.filename, "sum": hashlib.sha256(file.read()).hexdigest()}


@flask.get("/page/<path:name>")
def page(name: str) -> Any:
    session["name"] = name
    return render_template("page.html", name=name, count=len(session))


@flask.get("/file")
def file() -> Any:
    return send_file("templates/page.html")


@flask.get("/redirect")
def moved() -> Any:
    return redirect("/echo?moved=1")


@flask.get("/empty")
def empty() -> Any:
    return "", 204


@flask.get("/gzip")
def packed() -> Any:
    return gzip.compress(b"packed " * 1000, mtime=0), {"content-encoding": "gzip"}


@flask.get("/slow")
def slow() -> str:
    time.sleep(0.5)
    return "late"


@flask.get("/stream")
def stream() -> Any:
    return Response(f"{number}\n" * 10_000 for number in range(50))


@flask.get("/broken")
def broken() -> Any:
    def pieces() -> Iterator[str]:
        yield "begun"
        raise RuntimeError("on purpose")

    return Response(pieces())


@flask.get("/fail")
def fail() -> Any:
    raise RuntimeError("on purpose")
