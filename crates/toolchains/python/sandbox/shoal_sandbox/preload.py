"""Brings a program whose top level has run into a state that the node can copy: it must hold no handle of the host."""

import contextlib
import gc
import os
import stat
import sys

from . import entropy, fork
from .files.descriptors import FIRST_DESCRIPTOR, STANDARD_STREAMS
from .net import tcp
from .net.channels import channels


def suspend() -> str | None:
    """Returns the reason and the fix if the memory cannot be copied. Otherwise `fork.after_in_child` must precede the next request."""
    fork.before()
    # This closes the connections that only garbage refers to.
    gc.collect()
    if reason := obstacle():
        fork.after_in_parent()
        return reason
    tcp.drop_network()
    # Each sandbox would repeat buffered output.
    for stream in filter(None, (sys.stdout, sys.stderr, sys.__stdout__, sys.__stderr__)):
        with contextlib.suppress(Exception):
            stream.flush()
    # The collector would write to every object, and so copy the shared pages.
    gc.freeze()
    return None


def obstacle() -> str | None:
    for channel in channels.values():
        if reason := channel.why_not_copyable():
            return reason
    # Only SQLite keeps files of the C library open. The files of Python are in memory.
    for descriptor in range(len(STANDARD_STREAMS), FIRST_DESCRIPTOR):
        with contextlib.suppress(OSError):
            if stat.S_ISREG(os.fstat(descriptor).st_mode):
                return "the top level keeps a SQLite file open; close the connection, or connect on first use"
    return entropy.obstacle()
