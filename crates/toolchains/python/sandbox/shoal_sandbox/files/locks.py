"""The file locks of `fcntl`. A sandbox is the only process that uses its files, so it holds all locks itself, and they end with it."""

import errno
import os
from typing import Any

from .descriptors import FIRST_DESCRIPTOR, opened
from .tree import failure

# The values of Linux.
LOCK_SH, LOCK_EX, LOCK_NB, LOCK_UN = 1, 2, 4, 8

DEADLOCK = "Resource deadlock avoided: this sandbox holds the lock through another descriptor, and has no other thread to release it"


def flock(file: Any, operation: int, /) -> None:
    """A lock belongs to an open file, so two open files of one process can conflict."""
    own, wanted = opened.get(descriptor_of(file)), operation & ~LOCK_NB
    if wanted not in (LOCK_SH, LOCK_EX, LOCK_UN):
        raise failure(errno.EINVAL, None)
    if own is None:
        return
    own.lock = 0
    if wanted == LOCK_UN:
        return
    for other in opened.values():
        if other.lock and LOCK_EX in (wanted, other.lock) and os.path.samestat(own.fstat(), other.fstat()):
            raise failure(errno.EAGAIN, None) if operation & LOCK_NB else failure(errno.EDEADLK, None, DEADLOCK)
    own.lock = wanted


def lockf(file: Any, operation: int, length: int = 0, start: int = 0, whence: int = 0, /) -> None:
    """A POSIX lock belongs to a process, so it is always granted."""
    descriptor_of(file)


def descriptor_of(file: Any) -> int:
    descriptor: int = file if isinstance(file, int) else file.fileno()
    if descriptor < 0 or (descriptor >= FIRST_DESCRIPTOR and descriptor not in opened):
        raise failure(errno.EBADF, None)
    return descriptor
