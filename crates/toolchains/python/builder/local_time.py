"""Gives the C library time zones. `localtime` and `mktime` take the offset from one function, which in wasi-libc always answers UTC."""

from component import I32_CONST, number
from errors import BuildError
from library import Library, edited

FUNCTION = "__secs_to_zone"


def with_time_zones(component: bytes, pointer: int) -> bytes:
    """`pointer` is the position of the replacement in the table that all libraries share."""

    def redirect(libc: Library) -> None:
        if FUNCTION not in libc.indices:
            raise BuildError("the C library of CPython has an unexpected form; this is a bug in Shoal")
        libc.redirect(FUNCTION, I32_CONST + number(pointer, is_signed=True))

    return edited(component, FUNCTION, redirect)
