"""Usage: compare.py wsgi|asgi|fastapi URL-OF-CPYTHON URL-OF-SHOAL. Fails if any answer differs."""

import socket
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from urllib.parse import urlsplit

import requests

Case = tuple[str, str, int, dict[str, Any]]

interface, native, shoal = sys.argv[1:]
HEADERS = ("content-type", "content-range", "location")
FORM = {"data": {"title": "Grüße"}, "files": {"file": ("ä.bin", bytes(at * at >> 3 & 255 for at in range(1_500_000)))}}

BOTH: list[Case] = [
    ("GET", "/settings", 200, {"cookies": {"a": "1", "b": "2"}}),
    ("POST", "/form", 200, FORM),
    ("GET", "/stream", 200, {}),
    ("GET", "/fail", 500, {}),
    ("GET", "/gone", 404, {}),
    ("GET", "/django/invoice", 200, {}),
    ("POST", "/django/invoice", 403, {}),
    ("GET", "/django/password", 200, {}),
    ("GET", "/django/later", 200, {}),
    ("POST", "/django/form", 200, FORM),
]
WSGI: list[Case] = [
    ("HEAD", "/settings", 200, {}),
    ("GET", "/echo?a=1&a=%C3%A4", 200, {}),
    ("DELETE", "/echo", 200, {}),
    ("PUT", "/echo", 200, {"data": b"seven b" * 3_000_000}),
    ("GET", "/page/%3Cb%3E%C3%A4/x%20y", 200, {}),
    ("GET", "/file", 206, {"headers": {"range": "bytes=2-5"}}),
    ("GET", "/redirect", 302, {}),
    ("GET", "/empty", 204, {}),
    ("GET", "/gzip", 200, {}),
]
FASTAPI: list[Case] = [
    ("POST", "/orders", 200, {"json": {"product": "Größe", "price": "1.10", "due": "2026-04-01"}}),
    ("POST", "/orders", 422, {"json": {"product": "a b", "price": "x"}}),
    ("GET", "/openapi.json", 200, {}),
    ("GET", "/ciphers", 200, {}),
    ("GET", "/tokens", 200, {}),
]
ASGI: list[Case] = [
    ("GET", "/gather", 200, {}),
    ("GET", "/from-thread", 200, {}),
    ("GET", "/files/page.html", 200, {}),
    ("HEAD", "/files/page.html", 200, {}),
]


def ask(server: str, method: str, path: str, options: dict[str, Any]) -> tuple[int, list[str | None], list[str], bytes]:
    response = requests.request(method, server + path, allow_redirects=False, timeout=240, **options)
    return response.status_code, [response.headers.get(name) for name in HEADERS], sorted(response.cookies.keys()), response.content


def differs(case: Case) -> bool:
    method, path, status, options = case
    expected, found = ask(native, method, path, options), ask(shoal, method, path, options)
    if expected != found or expected[0] != status:
        print(f"{method} {path} should have status {status}\n  CPython: {expected!s:.1500}\n  Shoal:   {found!s:.1500}")
        return True
    return False


def looks_complete(server: str) -> bool:
    try:
        return ask(server, "GET", "/broken", {})[0] == 200
    except requests.RequestException:
        return False


def unescaped(server: str) -> bytes:
    """As curl sends it. gunicorn refuses it, and other servers take it for the escaped one."""
    url = urlsplit(server)
    with socket.create_connection((url.hostname, url.port or 80), 240) as connection:
        connection.sendall(f"GET /echo?a=日本 HTTP/1.0\r\nHost: {url.netloc}\r\n\r\n".encode())
        return connection.makefile("rb").read().partition(b"\r\n\r\n")[2]


def finds_expired(server: str) -> bool:
    time.sleep(0.1)
    return ask(server, "GET", "/expiring", {})[3] != b"[]"


cases = BOTH + ASGI + (FASTAPI if interface == "fastapi" else [])
if interface == "wsgi":
    cases = BOTH + WSGI + [("GET", f"/probes/{name}", 200, {}) for name in requests.get(f"{native}/probes", timeout=240).json()]
    assert not looks_complete(shoal), "a broken response looks complete"
    assert unescaped(shoal) == ask(native, "GET", "/echo?a=日本", {})[3], "a query that is not escaped differs"
else:
    assert not any(map(finds_expired, [native, shoal] * 4)), "a request has run before a timer that was due"
differences = sum(map(differs, cases))
path = "/echo" if interface == "wsgi" else "/settings"
with ThreadPoolExecutor(20) as burst:
    differences += sum(burst.map(differs, [("GET", path, 200, {"cookies": {"user": str(user)}}) for user in range(40)]))
sys.exit(f"{differences} answers differ" if differences else 0)
