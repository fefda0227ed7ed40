"""To a preloaded program, the start of a sandbox from the image looks like a fork: the process ID changes, and the fork hooks run."""

import array
import os
import random
import secrets
import sys
import traceback
import weakref
from collections.abc import Callable, Iterable
from typing import Any

from . import entropy
from .patching import replace

type Hook = Callable[[], object]

# The builder makes `getpid` of the C library read this number.
pid = array.array("i", [42])

# The range excludes the parent's ID, and ends at the limit of Linux.
CHILD_PIDS = range(1000, 1 << 22)

hooks: dict[str, list[Hook]] = {"before": [], "after_in_parent": [], "after_in_child": []}

# The generators that got their seed from the system, by `id`. Without preloading they differ between sandboxes too.
system_seeded = weakref.WeakValueDictionary[int, random.Random]()
standard_seed, standard_setstate = random.Random.seed, random.Random.setstate


def before() -> None:
    run(reversed(hooks["before"]))


def after_in_parent() -> None:
    run(hooks["after_in_parent"])


def after_in_child() -> None:
    pid[0] = secrets.choice(CHILD_PIDS)
    random.seed()
    for generator in system_seeded.values():
        standard_seed(generator)
    run(hooks["after_in_child"])


def run(registered: Iterable[Hook]) -> None:
    for hook in list(registered):
        try:
            hook()
        except Exception:
            print(f"Exception ignored in atfork callback {hook!r}:\n{traceback.format_exc()}", end="", file=sys.stderr)


def register_at_fork(**added: Hook) -> None:
    if not added or not all(moment in hooks and callable(hook) for moment, hook in added.items()):
        raise TypeError(f"register_at_fork() takes a callable for at least one of {', '.join(hooks)}")
    for moment, hook in added.items():
        hooks[moment].append(hook)


def seed(generator: random.Random, a: Any = None, version: int = 2) -> None:
    standard_seed(generator, a, version)
    if a is None:
        system_seeded[id(generator)] = generator
    else:
        system_seeded.pop(id(generator), None)


def setstate(generator: random.Random, state: tuple[Any, ...]) -> None:
    standard_setstate(generator, state)
    system_seeded.pop(id(generator), None)


def install() -> None:
    """Call it after `logging` and `threading` are imported: their hooks need methods that the locks of this CPython lack."""
    entropy.install()
    replace(os, register_at_fork=register_at_fork)
    replace(random.Random, seed=seed, setstate=setstate)
