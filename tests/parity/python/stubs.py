"""Imports standard modules that the engine lacks, as packages do. A Job runs it."""

import bz2
import ctypes.util
import fcntl
import importlib
import importlib.util
import mmap
import os
import pwd
from collections.abc import Callable
from contextlib import suppress
from ctypes import POINTER, Structure, c_char, c_int, c_void_p
from os import kill

from compression import zstd


class Node(Structure):
    _fields_ = [("name", c_char * 8), ("next", POINTER(c_int))]


Callback = ctypes.CFUNCTYPE(None, c_void_p)
Buffer = bytes | mmap.mmap
ctypes.pythonapi.PyBytes_AsString.restype = c_void_p

CALLS: list[Callable[[], object]] = [
    lambda: ctypes.CDLL("libc.so.6"),
    lambda: ctypes.cdll.LoadLibrary("libc.so.6"),
    Node,
    lambda: mmap.mmap(-1, mmap.PAGESIZE),
    lambda: fcntl.ioctl(0, 0),
    lambda: pwd.getpwuid(0),
    lambda: bz2.compress(b""),
    lambda: zstd.compress(b""),
    lambda: kill(os.getpid(), 0),
]


def named() -> object:
    try:
        import fcntl
    except (ImportError, AttributeError):
        return None
    return fcntl


def bare() -> object:
    try:
        import ctypes.util
    except:  # noqa: E722
        return None
    return ctypes


def broad() -> object:
    try:
        from compression import zstd
    except Exception:
        return None
    return zstd


def suppressed() -> object:
    with suppress(ImportError):
        return importlib.import_module("pwd")
    return None


def unguarded() -> object:
    try:
        import mmap
    except OSError:
        return None
    return mmap


def through_a_caller() -> object:
    try:
        return unguarded()
    except ImportError:
        return None


def function() -> object:
    try:
        from os import fork
    except ImportError:
        return None
    return fork


def why_missing() -> str:
    try:
        return repr(os.fork)
    except AttributeError as error:
        return str(error)


def check() -> None:
    assert [fallback() for fallback in (named, bare, broad, suppressed, through_a_caller, function)] == [None] * 6
    assert not hasattr(os, "kill") and "`upstream`" in why_missing()
    assert unguarded() is mmap and importlib.util.find_spec("grp") is None
    assert ctypes.util.find_library("c") is None and not hasattr(ctypes, "windll") and ctypes.sizeof(c_void_p) == 4
    for call in CALLS:
        try:
            call()
        except OSError as error:
            assert "`upstream`" in str(error), error
        else:
            raise AssertionError("a stub has returned a result")
