"""Logs the calls that a sandbox refuses. Libraries often catch the error and continue without the feature, as Sentry does."""

import contextlib
import os
import sys
from collections.abc import Iterator
from types import FrameType

UPSTREAM = "run the program behind an `upstream`"

# These modules try a command or a file, and have a documented result for a system without it.
PROBING = ("/python/platform.py", "/python/uuid.py")

# `CO_VARARGS | CO_VARKEYWORDS`. `inspect` cannot be imported before the file system is installed.
ANY_ARGUMENTS = 0x4 | 0x8

# Each reason with the package that got it. Reasons are constants, so the program's code bounds the set.
logged: set[tuple[str, str | None]] = set()


def refused[Failure: Exception](failure: Failure) -> Failure:
    """Logs `failure` once for each package, and returns it."""
    reason = getattr(failure, "strerror", None) or str(failure)
    for frame in callers():
        file = frame.f_code.co_filename
        if file in PROBING:
            break
        if (package := package_of(frame)) and not is_wrapper(frame):
            if (reason, package) not in logged:
                logged.add((reason, package))
                # The program may have redirected `sys.stderr` to a logger, whose handler may be the caller.
                with contextlib.suppress(OSError):
                    os.write(2, f"warning: refused a call at {file}:{frame.f_lineno}: {failure}\n".encode(errors="replace"))
            break
    return failure


def is_wrapper(frame: FrameType) -> bool:
    """Monitoring packages wrap the calls of all other code in functions that take `*args` and `**kwargs`."""
    return frame.f_code.co_flags & ANY_ARGUMENTS == ANY_ARGUMENTS and package_of(frame) != "/app"


def callers() -> Iterator[FrameType]:
    """The stack, innermost frame first."""
    frame: FrameType | None = sys._getframe(1)
    while frame:
        yield frame
        frame = frame.f_back


def package_of(frame: FrameType) -> str | None:
    """The project counts as one package. None for the standard library and for Shoal's own code."""
    file = frame.f_code.co_filename
    if file.startswith("/packages/"):
        return "/".join(file.split("/")[:3])
    return "/app" if file.startswith("/app/") else None
