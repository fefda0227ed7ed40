"""Copies and edits of source trees."""

import os
import shutil
from collections.abc import Mapping
from pathlib import Path

from .report import BuildError

# For each file, the anchors and their replacements. `{anchor}` in a replacement stands for the anchor.
Edits = Mapping[str, Mapping[str, str]]


def emptied(directory: Path) -> Path:
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    return directory


def files_in(directory: Path) -> list[Path]:
    """The files at any depth, sorted and relative to `directory`."""
    return sorted(path.relative_to(directory) for path in directory.rglob("*") if path.is_file())


def write_if_changed(path: Path, content: str | bytes) -> None:
    """Keeps the modification time of an unchanged file, so that cargo and make do not compile it again."""
    data = content.encode() if isinstance(content, str) else content
    if not path.is_file() or path.read_bytes() != data:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(data)


def synchronize(source: Path, copy: Path) -> None:
    """Gives `copy` exactly the files of `source`, and writes only those that differ."""
    wanted = files_in(source)
    for name in set(files_in(copy)) - set(wanted):
        (copy / name).unlink()
    for name in wanted:
        write_if_changed(copy / name, (source / name).read_bytes())


def move_into_place(partial: Path, result: Path) -> None:
    """Flushes and renames a directory. A result that `shoal engines install` has created in the meantime is kept."""
    for name in files_in(partial):
        with (partial / name).open("rb") as file:
            os.fsync(file.fileno())
    try:
        partial.rename(result)
    except OSError:
        if not result.is_dir():
            raise
        shutil.rmtree(partial)


def edit(directory: Path, edits: Edits) -> None:
    """Replaces anchors, in order. Each must occur exactly once in its file."""
    for name, replacements in edits.items():
        text = (directory / name).read_bytes()
        for anchor, replacement in replacements.items():
            if (count := text.count(anchor.encode())) != 1:
                raise BuildError(f"{name} contains {anchor!r} {count} times, and the recipe expects it once")
            text = text.replace(anchor.encode(), replacement.replace("{anchor}", anchor).encode())
        (directory / name).write_bytes(text)
