"""Warns about a file that stays in /tmp after a request. Its program may take it for stored."""

import re
import sys
from collections.abc import Iterator

from .tree import Directory, disk

# A path with one of these words names a file that the program can do without. `tempfile` starts its names with `tmp`.
DISPENSABLE = re.compile(r"/tmp|(?<![a-z])(tmp|temp|cache|scratch|pid|lock|sock|log)(s|dir|file|et|orary)?(?![a-z])")

has_warned = False


def files_below(directory: Directory, path: str) -> Iterator[str]:
    for name, node in directory.entries.items():
        if not DISPENSABLE.search(f"/{name.lower()}"):
            yield from files_below(node, f"{path}/{name}") if isinstance(node, Directory) else [f"{path}/{name}"]


def warn_of_kept_file() -> None:
    global has_warned
    if not has_warned and (path := next(files_below(disk.directory("/tmp"), "/tmp"), None)):
        has_warned = True
        fate = "is lost when this sandbox ends, and no other sandbox sees it"
        print(f"warning: E0115: {path!r} {fate}; keep data in a Volume", file=sys.stderr)
