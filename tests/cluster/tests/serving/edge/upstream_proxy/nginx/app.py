"""The same application as app.php."""

import hashlib
import time

SHOWN = ["HOST", "COOKIE", "AUTHORIZATION", "X_FORWARDED_FOR", "X_FORWARDED_PROTO", "X_FORWARDED_HOST", "SOAPACTION"]


def app(environ, respond):
    path, query = environ["PATH_INFO"], environ["QUERY_STRING"]
    body = environ["wsgi.input"].read()
    status, headers = "200 OK", [("Content-Type", "text/plain")]
    if path == "/slow":
        time.sleep(0.2)
    elif path == "/write":
        with open("writes", "ab") as writes:
            writes.write(body + b"\n")
    elif path == "/login":
        status = "302 Found"
        headers += [("Location", "/"), ("Set-Cookie", "a=1"), ("Set-Cookie", "b=2")]
    elif path == "/status":
        respond(f"{query} Status", [])
        return []
    respond(status, headers)
    if environ["REQUEST_METHOD"] == "HEAD":
        return []
    if path == "/large":
        return [b"x" * 1000] * 300
    if path == "/length":
        return [environ.get("CONTENT_LENGTH", "none").encode()]
    lines = [environ["REQUEST_METHOD"], environ["RAW_URI"], hashlib.sha256(body).hexdigest()]
    return ["\n".join(lines + [environ.get(f"HTTP_{name}", "") for name in SHOWN]).encode()]
