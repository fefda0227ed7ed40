"""Shared libraries for the CPython of componentize-py, which provides the C library."""

import re
from collections.abc import Iterable, Sequence
from pathlib import Path

from ..workshop import Argument, Rust

SUFFIX = ".cpython-314-wasm32-wasi.so"

# The signature of a static library and the header of its first member.
INDEX_OFFSET = 8 + 60

C_FLAGS = [
    "-fPIC",
    "-DNDEBUG",
    "-D_WASI_EMULATED_GETPID",
    "-D_WASI_EMULATED_MMAN",
    "-D_WASI_EMULATED_PROCESS_CLOCKS",
    "-D_WASI_EMULATED_SIGNAL",
]


def link(rust: Rust, library: Path, inputs: Sequence[Argument], exports: Iterable[str]) -> Path:
    """Links a shared library. componentize-py resolves undefined symbols among all libraries of a component."""
    library.parent.mkdir(parents=True, exist_ok=True)
    shared = ["--shared", "--experimental-pic", "--unresolved-symbols=import-dynamic", "-Bsymbolic", "--no-export-dynamic"]
    # A call with a wrong signature is only a warning to the linker, and a trap when it runs.
    small = ["--gc-sections", "--strip-all", "--compress-relocations", "-O2", "--fatal-warnings"]
    rust.link(*shared, *small, *(f"--export={name}" for name in sorted(exports)), *inputs, rust.builtins(), "-o", library)
    return library


def imports(library: Path) -> set[str]:
    """The symbols that a shared library imports. An import is a namespace and a symbol, each preceded by its length."""
    content = library.read_bytes()
    matches = re.finditer(rb"(?:\x03env|\x07GOT\.mem|\x08GOT\.func)([\x01-\x7f])", content)
    return {content[match.end() : match.end() + ord(match[1])].decode("latin-1") for match in matches}


def definitions(archive: Path) -> set[str]:
    """The symbols that a static library defines. Its first member is GNU's index: a count, that many offsets, and the names."""
    index = archive.read_bytes()[INDEX_OFFSET:]
    count = int.from_bytes(index[:4], "big")
    return {name.decode() for name in index[4 + 4 * count :].split(b"\0", count)[:count]}
