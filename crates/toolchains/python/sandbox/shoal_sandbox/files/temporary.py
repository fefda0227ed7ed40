"""Files in /tmp that their program may take for stored. A database is refused, and another file that outlives a request is logged."""

import errno
import os
import re
import sys
import weakref
from itertools import islice
from typing import Any

from ..patching import replace
from ..refusals import refused
from .tree import Directory, Node, disk, failure

# A path with one of these words names a file that the program can do without. `tempfile` starts its names with `tmp`.
DISPENSABLE = re.compile(r"/tmp|(?<![a-z])(tmp|temp|cache|scratch|pid|lock|sock|log)(s|dir|file|et|orary)?(?![a-z])")

# A database needs one of these words: `log.db` holds data.
DISPOSABLE = re.compile(r"/tmp|(?<![a-z])(tmp|temp|cache|scratch)(s|dir|file|orary)?(?![a-z])")

SCRATCH = "/tmp/scratch"

LOST_DATABASE = f"E0115: a database in /tmp is lost with its sandbox; move it to a Volume, or to {SCRATCH} if it is disposable"

ENTRIES_MAX = 50

has_warned = False

# What `tempfile` has created is disposable, whatever its prefix is.
made_by_tempfile: weakref.WeakSet[Node] = weakref.WeakSet()


def install() -> None:
    tempfile: Any = sys.modules["tempfile"]
    make_directory, make_file = tempfile.mkdtemp, tempfile._mkstemp_inner

    def remember(path: Any) -> None:
        if disk.absolute(path).startswith("/tmp/"):
            made_by_tempfile.add(disk.find(path))

    def mkdtemp(*arguments: Any, **options: Any) -> Any:
        remember(path := make_directory(*arguments, **options))
        return path

    def mkstemp(*arguments: Any) -> Any:
        descriptor, path = make_file(*arguments)
        remember(path)
        return descriptor, path

    replace(tempfile, mkdtemp=mkdtemp, _mkstemp_inner=mkstemp)


def is_made_by_tempfile(path: str) -> bool:
    """Includes the journals of such a file, and everything in such a directory."""
    path = re.sub("-(journal|wal|shm)$", "", path)
    while path.startswith("/tmp/"):
        if os.path.exists(path) and disk.find(path) in made_by_tempfile:
            return True
        path = os.path.dirname(path)
    return False


def admit_database(name: str) -> None:
    """Call it before SQLite opens a file for writing."""
    path = disk.absolute(name)
    if path.startswith("/tmp/") and not DISPOSABLE.search(path.removeprefix("/tmp").lower()) and not is_made_by_tempfile(path):
        raise refused(failure(errno.EROFS, name, LOST_DATABASE))


def first_kept_file() -> str | None:
    """This runs after each request, so it looks only at the top of a large tree."""
    pending = [("/tmp", disk.directory("/tmp"))]
    for path, directory in islice(pending, ENTRIES_MAX):
        for name, node in islice(directory.entries.items(), ENTRIES_MAX):
            if DISPENSABLE.search(f"/{name.lower()}"):
                continue
            if not isinstance(node, Directory):
                return f"{path}/{name}"
            pending.append((f"{path}/{name}", node))
    return None


def warn_of_kept_file() -> None:
    global has_warned
    if not has_warned and (path := first_kept_file()):
        has_warned = True
        fate = "is lost when this sandbox ends, and no other sandbox sees it"
        print(f"warning: E0115: {path!r} {fate}; keep data in a Volume", file=sys.stderr)
