"""What all recipes share: the work directory, the compilers, pinned sources, and licenses."""

from .files import Edits, edit, emptied, synchronize, write_if_changed
from .report import BuildError, announce, main, require, say
from .rust import TARGET, Rust
from .steps import Argument, Workshop, arguments, digest
from .zig import Zig

__all__ = [
    "TARGET",
    "Argument",
    "BuildError",
    "Edits",
    "Rust",
    "Workshop",
    "Zig",
    "announce",
    "arguments",
    "digest",
    "edit",
    "emptied",
    "main",
    "require",
    "say",
    "synchronize",
    "write_if_changed",
]
