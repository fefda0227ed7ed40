"""A script that sets itself up in its `__main__` block, and then starts the server that SERVER names."""

import asyncio
import os
import signal
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import flask

app = flask.Flask(__name__)
notes: list[str] = []


@app.get("/")
def read_notes() -> str:
    return " ".join(notes)


@app.get("/failure")
def fail() -> str:
    raise KeyError("a private detail")


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("content-length", str(len(read_notes())))
        self.end_headers()
        self.wfile.write(read_notes().encode())


def stop(*_: object) -> None:
    print(f"{notes[-1]} has got SIGTERM")
    sys.exit()


async def serve_with_asyncio() -> None:
    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(f"HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{read_notes()}".encode())
        writer.close()

    stopped = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stopped.set)
    async with await asyncio.start_server(answer, "localhost", int(os.environ["PORT"])):
        await stopped.wait()
    stop()


def serve_with_quart() -> None:
    import quart

    server = quart.Quart(__name__)
    server.get("/")(read_notes)
    server.get("/failure")(fail)
    try:
        server.run(port=int(os.environ["PORT"]), debug=True)
    finally:
        stop()


async def serve_with_tornado() -> None:
    import tornado.web

    class Page(tornado.web.RequestHandler):
        def get(self, path: str) -> None:
            self.write(fail() if path else read_notes())

    tornado.web.Application([("/(.*)", Page)], debug=True).listen(int(os.environ["PORT"]))
    await asyncio.Event().wait()


if __name__ == "__main__":
    notes += ["ready", os.environ.get("SERVER", "flask")]
    signal.signal(signal.SIGTERM, stop)
    if notes[-1] == "flask":
        app.run(host="0.0.0.0", port=5001, debug=True)
    elif notes[-1] == "quart":
        serve_with_quart()
    elif notes[-1] == "tornado":
        asyncio.run(serve_with_tornado())
    elif notes[-1] == "asyncio":
        asyncio.run(serve_with_asyncio())
    else:
        ThreadingHTTPServer(("", int(os.environ["PORT"])), Handler).serve_forever()
