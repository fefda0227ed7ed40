"""The program of a Job. Its argument says what it does."""

import atexit
import contextlib
import gc
import hashlib
import importlib
import multiprocessing
import platform
import random
import socket
import ssl
import subprocess
import sys
import threading
import weakref
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from typing import Any
from urllib.request import urlopen


def refusals() -> None:
    attempts: list[Callable[[], object]] = [
        threading.Thread(target=print).start,
        lambda: subprocess.run("true", check=True),
        lambda: open("result.txt", "w"),
        lambda: open("private.env"),
        lambda: urlopen("http://127.0.0.1:1"),
        lambda: __import__("greenlet"),
    ]
    for attempt in attempts:
        try:
            attempt()
        except (OSError, RuntimeError, ImportError) as error:
            print(error)


def caught() -> None:
    """Each kind of refusal is logged once. The standard library's own attempts are not."""
    platform.processor()
    with contextlib.suppress(OSError):
        multiprocessing.RLock()
    for _ in range(2):
        importlib.import_module("stubs").check()
        with contextlib.suppress(RuntimeError):
            threading.Timer(0, print).start()
        with contextlib.suppress(OSError):
            subprocess.run("true", check=True)
        for pool in (multiprocessing.Pool, ProcessPoolExecutor):
            with contextlib.suppress(OSError):
                pool(2)
        with contextlib.suppress(OSError):
            open("result.txt", "w")
        with contextlib.suppress(OSError):
            socket.socket(type=socket.SOCK_DGRAM)
        with contextlib.suppress(OSError):
            socket.socket(socket.AF_UNIX)


def tls() -> None:
    """Exercises the fixes that the recipe adds to `_ssl`."""
    context: Any = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.set_psk_client_callback(lambda hint, cycle=context: (None, b""))
    reference = weakref.ref(context)
    del context
    gc.collect()
    print("collected:", reference() is None)

    hello = ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).wrap_bio(ssl.MemoryBIO(), hello, server_hostname="localhost").do_handshake()
    server: Any = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.sni_callback = print
    without_owner = server.wrap_bio(hello, ssl.MemoryBIO(), server_side=True)._sslobj
    try:
        without_owner.do_handshake()
    except ssl.SSLError as error:
        print("reason:", error.library, error.reason)


def leave() -> None:
    atexit.register(print, "last words")
    sys.exit(3)


TASKS: dict[str, Callable[[], object]] = {
    "exit": leave,
    "raise": lambda: {}[0],
    "long": lambda: print("x" * 9000 + " the end"),
    "refusals": refusals,
    "caught": caught,
    "tls": tls,
    "hash": lambda: hashlib.pbkdf2_hmac("sha256", b"", b"", 2_000_000_000),
    "draw": lambda: print("drawn", random.random(), ssl.RAND_bytes(8).hex()),
}

if __name__ == "__main__":
    TASKS[sys.argv[1]]()
