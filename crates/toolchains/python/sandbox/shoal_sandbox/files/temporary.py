"""Warns about a file that stays in /tmp after a request. Its program may take it for stored."""

import re
import sys
from itertools import islice

from .tree import Directory, disk

# A path with one of these words names a file that the program can do without. `tempfile` starts its names with `tmp`.
DISPENSABLE = re.compile(r"/tmp|(?<![a-z])(tmp|temp|cache|scratch|pid|lock|sock|log)(s|dir|file|et|orary)?(?![a-z])")

ENTRIES_MAX = 50

has_warned = False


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
