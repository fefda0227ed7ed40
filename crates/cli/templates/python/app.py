"""An HTTP server that answers JSON with JSON. `app` is any WSGI application."""

import json
import os

import host


def greet(name):
    # Set by `env` in app.yaml. Read it in a function: the top level of a module runs during the build.
    return {"message": f"{os.environ.get('GREETING', 'Hello')}, {name}!"}


def count_visit():
    # `counters` is the link to the Store in app.yaml.
    response = host.fetch("POST", "http://counters.internal/visits?add=1")
    if response.status != 200:
        raise RuntimeError(f"the Store answered {response.status}: {response.body.decode()}")
    return {"visits": int(response.body)}


def route(method, path, body):
    match method, path:
        case "GET" | "HEAD", "/":
            return "200 OK", greet("world")
        case "POST", "/":
            try:
                name = json.loads(body)["name"]
            except (ValueError, KeyError, TypeError):
                return "400 Bad Request", {"message": 'expected JSON like {"name": "Ada"}'}
            return "200 OK", greet(name)
        case "POST", "/visits":
            return "200 OK", count_visit()
    return "404 Not Found", {"message": "not found"}


def app(environ, start_response):
    status, answer = route(environ["REQUEST_METHOD"], environ["PATH_INFO"], environ["wsgi.input"].read())
    start_response(status, [("content-type", "application/json")])
    return [json.dumps(answer).encode()]
