"""The program of a Job. Its argument says what it does."""

import atexit
import hashlib
import random
import ssl
import subprocess
import sys
import threading
from collections.abc import Callable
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


def leave() -> None:
    atexit.register(print, "last words")
    sys.exit(3)


TASKS: dict[str, Callable[[], object]] = {
    "exit": leave,
    "raise": lambda: {}[0],
    "refusals": refusals,
    "hash": lambda: hashlib.pbkdf2_hmac("sha256", b"", b"", 2_000_000_000),
    "draw": lambda: print("drawn", random.random(), ssl.RAND_bytes(8).hex()),
}

if __name__ == "__main__":
    TASKS[sys.argv[1]]()
