"""SIGTERM for a program with `listen`. WASI has no signals, so the node closes the listener instead."""

import asyncio
import signal
import sys
from collections.abc import Callable
from typing import Any

from .patching import replace

standard_raise_signal = signal.raise_signal


def terminate() -> None:
    """Calls the handler of the program. Without one, the program exits."""
    handler = signal.getsignal(signal.SIGTERM)
    if callable(handler):
        handler(signal.SIGTERM, sys._getframe(1))
    elif handler != signal.SIG_IGN:
        sys.exit()


def raise_signal(number: int) -> None:
    """uvicorn raises the signal again after its shutdown, and the C library would trap."""
    if number == signal.SIGTERM:
        terminate()
    else:
        standard_raise_signal(number)


def add_signal_handler(loop: asyncio.AbstractEventLoop, number: int, callback: Callable[..., object], *arguments: Any) -> None:
    if number == signal.SIGTERM:
        signal.signal(number, lambda *_: sys.exit() if loop.is_closed() else loop.call_soon(callback, *arguments))


def remove_signal_handler(_: asyncio.AbstractEventLoop, number: int) -> bool:
    return number == signal.SIGTERM and callable(signal.signal(number, signal.SIG_DFL))


def install() -> None:
    replace(signal, raise_signal=raise_signal)
    replace(asyncio.SelectorEventLoop, add_signal_handler=add_signal_handler, remove_signal_handler=remove_signal_handler)
