"""Serves handlers.json with Flask and Django, and prints `NAME PORT` for each. A handler names its guard in `x-guard`."""

import json
import logging
import threading
from pathlib import Path
from wsgiref.simple_server import WSGIRequestHandler, make_server

import flask
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpRequest, HttpResponse
from django.urls import path
from werkzeug.routing import PathConverter

HANDLERS = json.loads(Path("handlers.json").read_text())


class QuietHandler(WSGIRequestHandler):
    def log_message(self, *_: object) -> None:
        pass


class AnyPath(PathConverter):
    """Matches everything below a prefix, as a route does. The standard converter skips a rest that starts with a slash."""

    regex = ".+?"
    part_isolating = False


def guard_of(route: str, method: str) -> dict[str, str]:
    return next({"x-guard": one["guard"]} for one in HANDLERS if one["path"] == route and one.get("method", method) == method)


def flask_view(**values: str) -> flask.Response:
    return flask.Response(headers=guard_of(values["route"], flask.request.method))


def django_view(request: HttpRequest, **values: str) -> HttpResponse:
    return HttpResponse(headers=guard_of(values["route"], request.method))


logging.disable()
settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"])
app = flask.Flask(__name__)
app.url_map.converters["path"] = AnyPath
urlpatterns = []
for handler in HANDLERS:
    for ending in [""] if handler.get("exact") else ["", "/", "/<path:rest>"]:
        rule, values = handler["path"] + ending, {"route": handler["path"]}
        app.add_url_rule(rule, rule, flask_view, defaults=values, methods=["GET", "POST"])
        urlpatterns.append(path(rule[1:], django_view, values))

for name, application in [("flask", app), ("django", get_wsgi_application())]:
    server = make_server("127.0.0.1", 0, application, handler_class=QuietHandler)
    print(name, server.server_port, flush=True)
    threading.Thread(target=server.serve_forever).start()
