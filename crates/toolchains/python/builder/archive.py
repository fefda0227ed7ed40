"""The files of a component. They are in layers, each of which is a directory at the top of the sandbox's file system.

A layer has the length of its index in four bytes, the index as JSON, and the blobs. A file in the index is its length, and three offsets
that bound its content and its bytecode. Both are compressed with zlib. A source that is omitted has no blob.
"""

import contextlib
import hashlib
import json
import os
import sqlite3
import zlib
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import engine
from encoding import as_utf8

LENGTH_BYTES = 4

# Compiled modules that are kept for later builds: those of a few large projects.
COMPILED_MAX = 30_000


@dataclass
class Layer:
    data: bytes
    notes: dict[str, Any]
    # What the compiler has found in each module, by its path in the sandbox.
    modules: dict[str, dict[str, Any]]

    def save(self, path: Path) -> None:
        path.parent.mkdir(parents=True, exist_ok=True)
        aside = path.with_suffix(f".{os.getpid()}")
        aside.write_bytes(json.dumps([self.notes, self.modules]).encode() + b"\n" + self.data)
        aside.replace(path)

    @classmethod
    def load(cls, path: Path) -> "Layer":
        with path.open("rb") as file:
            notes, modules = json.loads(file.readline())
            return cls(file.read(), notes, modules)


def pack(directory: str, files: dict[str, bytes], notes: dict[str, Any], keeps_sources: bool = True) -> Layer:
    """A name that ends with a slash is a directory."""
    compiled = compile_modules({f"/{directory}/{name}": content for name, content in files.items() if name.endswith(".py")})
    tree: dict[str, Any] = {}
    blobs = bytearray()
    for name in sorted(files):
        *parents, last = name.split("/")
        branch = tree
        for parent in parents:
            branch = branch.setdefault(parent, {})
        if not last:
            continue
        code = compiled.get(f"/{directory}/{name}", ({}, b""))[1]
        start, length = len(blobs), 0
        if keeps_sources or not code:
            blobs += zlib.compress(files[name])
            length = len(files[name])
        branch[last] = [length, start, len(blobs), len(blobs) + len(code)]
        blobs += code
    index = json.dumps({"directory": directory, "length": len(blobs), "notes": notes, "files": tree}, separators=(",", ":")).encode()
    modules = {path: found for path, (found, _) in compiled.items()}
    return Layer(len(index).to_bytes(LENGTH_BYTES, "little") + index + blobs, notes, modules)


def compile_modules(sources: dict[str, bytes]) -> dict[str, tuple[dict[str, Any], bytes]]:
    """A module is compiled again only when its path or its text has changed."""
    compiler = (engine.TOOLS / "sandbox/shoal_sandbox/compiler.py").read_bytes()
    keys = {path: hashlib.sha256(b"\0".join([compiler, os.fsencode(path), text])).digest() for path, text in sources.items()}
    # Beside the tools, whose version of componentize-py decides the bytecode.
    with contextlib.closing(sqlite3.connect(engine.TOOLS.parent / "compiled.sqlite", timeout=600)) as cache:
        cache.execute("CREATE TABLE IF NOT EXISTS modules (key BLOB PRIMARY KEY, found TEXT, code BLOB)")
        rows = {path: cache.execute("SELECT found, code FROM modules WHERE key = ?", [key]).fetchone() for path, key in keys.items()}
        missing = {path: as_utf8(sources[path]) for path, row in rows.items() if not row}
        if missing:
            for path, (found, code) in zip(missing, engine.compile_all(missing), strict=True):
                rows[path] = json.dumps(found), zlib.compress(code) if code else b""
            with cache:
                cache.executemany("INSERT OR IGNORE INTO modules VALUES (?, ?, ?)", [(keys[path], *rows[path]) for path in missing])
                cache.execute("DELETE FROM modules WHERE rowid < (SELECT max(rowid) FROM modules) - ?", [COMPILED_MAX])
    return {path: (json.loads(found), code) for path, (found, code) in rows.items()}
