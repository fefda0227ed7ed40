"""Formats times as glibc does. The C library returns an empty string for a whole format if it does not know one directive, such as `%l`."""

import functools
import os
import posix
import re
import time
from typing import Any

from .patching import replace

DIRECTIVE = re.compile(r"%([-_0^#]*)(\d*)[EO]?(.?)", re.ASCII | re.DOTALL)

# The conversions that the C library has. Its `%s` ignores the time zone.
KNOWN = frozenset("%ABCDFGHIMRSTUVWXYZabcdeghjmnprtuwxyz")
NUMBERS = frozenset("CGHIMSUVWYdegjklmsuwy")
PADDED_WITH_SPACES = frozenset("ekls")
# The conversions that glibc adds, each with the conversion that has the same value.
ADDED = {"k": "H", "l": "I", "P": "p"}

standard_strftime = time.strftime


def strftime(template: str, /, *moment: Any) -> str:
    if not isinstance(template, str) or is_standard(template):
        return standard_strftime(template, *moment)
    moment = moment or (time.localtime(),)
    return DIRECTIVE.sub(lambda directive: convert(directive, moment), template)


@functools.lru_cache(maxsize=64)
def is_standard(template: str) -> bool:
    return all(directive[0][1:] in KNOWN for directive in DIRECTIVE.finditer(template))


def convert(directive: re.Match[str], moment: tuple[Any, ...]) -> str:
    flags, width, letter = directive[1], int(directive[2] or 0), directive[3]
    if letter not in KNOWN and letter not in ADDED and letter != "s":
        return directive[0]
    text = str(int(time.mktime(*moment))) if letter == "s" else standard_strftime(f"%{ADDED.get(letter, letter)}", *moment)
    padding = flags.replace("^", "").replace("#", "")[-1:]
    if letter in NUMBERS:
        padding = padding or ("_" if letter in PADDED_WITH_SPACES else "0")
        width = width if padding == "-" else max(width, len(text))
        text = text.lstrip(" 0") or "0"
    elif letter == "P" or ("#" in flags and letter in "pZ"):
        text = text.lower()
    elif "^" in flags or ("#" in flags and letter in "aAbBh"):
        text = text.upper()
    return text.rjust(width, "0" if padding == "0" else " ")


def times() -> os.times_result:
    """CPython takes the nanoseconds of the C library for clock ticks."""
    return os.times_result((time.process_time(), 0.0, 0.0, 0.0, time.monotonic()))


def install() -> None:
    replace(time, strftime=strftime)
    for module in (os, posix):
        replace(module, times=times)
