"""Names that standard modules have on Linux. They stay missing, because programs test for them with `hasattr`, but the error has the cause.

As with a missing module, an import without a fallback gets a stub.
"""

import dis
import errno
import importlib
import sys
from collections.abc import Callable
from typing import NoReturn

from ..patching import replace
from ..refusals import UPSTREAM, refused
from .importing import has_fallback

IMPORT_FROM = dis.opmap["IMPORT_FROM"]

PROCESSES = f"a sandbox has only one process; use a Queue or a Job, or {UPSTREAM}"
USERS = f"a sandbox has only one user, without a name; {UPSTREAM}"
MACHINE = "a sandbox cannot inspect its machine; use the metrics of the node"
DESCRIPTORS = f"a sandbox has no pipes or devices; {UPSTREAM}"
SIGNALS = "a sandbox receives no signals; use `asyncio.timeout`, or `resources.timeout` in the manifest"

# For each module, the names by their cause and alternative.
NAMES = {
    "os": {
        PROCESSES: """execv execve fork forkpty getpgid getpgrp getppid getpriority getsid kill killpg nice posix_spawn posix_spawnp setpgid
            setpgrp setpriority setsid wait wait3 wait4 waitid waitpid""",
        USERS: "chroot getgrouplist getgroups getlogin initgroups setegid seteuid setgid setgroups setregid setreuid setuid",
        MACHINE: "fstatvfs getloadavg sched_getaffinity sched_setaffinity statvfs",
        DESCRIPTORS: "dup2 eventfd get_terminal_size mkfifo mknod openpty pipe pipe2 ttyname",
        "a sandbox locks files with `fcntl.flock` or `fcntl.lockf`": "lockf",
    },
    "select": {"a sandbox has only `select.select`; use `selectors`": "epoll poll"},
    "shutil": {MACHINE: "disk_usage"},
    "signal": {SIGNALS: "alarm getitimer pause pthread_kill pthread_sigmask setitimer siginterrupt sigwait"},
}


def stub(name: str, reason: str) -> Callable[..., NoReturn]:
    def refuse(*_: object, **__: object) -> NoReturn:
        raise refused(OSError(errno.ENOTSUP, f"Not supported: {reason}", name))

    return refuse


def lookup(module: str, reasons: dict[str, str], others: Callable[[str], object] | None) -> Callable[[str], object]:
    """Returns the `__getattr__` of the module. `others` is the function that it replaces."""

    def missing(name: str) -> object:
        message = f"module {module!r} has no attribute {name!r}"
        if name not in reasons:
            if others:
                return others(name)
            raise AttributeError(message)
        caller = sys._getframe(1)
        if caller.f_code.co_code[caller.f_lasti] == IMPORT_FROM and not has_fallback():
            return stub(f"{module}.{name}", reasons[name])
        raise AttributeError(f"{message}: {reasons[name]}")

    return missing


def install() -> None:
    for name, groups in NAMES.items():
        module = importlib.import_module(name)
        reasons = {member: reason for reason, members in groups.items() for member in members.split()}
        others = vars(module).get("__getattr__")
        replace(module, __getattr__=lookup(name, reasons, others))
