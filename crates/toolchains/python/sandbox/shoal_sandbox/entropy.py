"""Notices top-level code that keeps secure random bytes for later use. Every sandbox from its image would use the same bytes."""

import os
import random
import ssl

from .patching import replace

# The longest key in common use. Keys are shared, as after a fork; a larger draw is taken to fill a pool.
DRAW_BYTES_MAX = 64

# Imports draw a few keys and IDs. More than this is a pool that is filled in small steps.
TOTAL_BYTES_MAX = 1024

POOL = "the top level keeps a pool of secure random bytes, which would repeat in every sandbox; generate them on first use"

standard_urandom, standard_rand_bytes = os.urandom, ssl.RAND_bytes
largest_bytes = total_bytes = 0


def urandom(size: int, /) -> bytes:
    return counted(standard_urandom(size))


def rand_bytes(size: int, /) -> bytes:
    return counted(standard_rand_bytes(size))


def counted(drawn: bytes) -> bytes:
    global largest_bytes, total_bytes
    largest_bytes, total_bytes = max(largest_bytes, len(drawn)), total_bytes + len(drawn)
    return drawn


def obstacle() -> str | None:
    return POOL if largest_bytes > DRAW_BYTES_MAX or total_bytes > TOTAL_BYTES_MAX else None


def install() -> None:
    replace(os, urandom=urandom)
    replace(random, _urandom=urandom)
    replace(ssl, RAND_bytes=rand_bytes)
