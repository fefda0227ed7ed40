"""Installs Shoal's build of SQLite as `_sqlite3`, and serves its file operations. The caller is `sqlite_files.c` of the base recipe."""

import errno
import functools
import importlib
import os
import struct
import sys
from collections.abc import Callable
from typing import Any
from urllib.parse import quote, unquote, urlsplit

from . import owners, sqlite_locks
from .files.descriptors import open_descriptor
from .files.temporary import admit_database
from .files.tree import File, HostFile, disk, failure
from .files.volume import host_open_descriptor
from .patching import after_import

ADVICE = "a sandbox writes databases only in a Volume, or in /tmp/scratch if they are disposable, and reads them from `files`"

# The positions of `factory` and `uri` among the arguments after `database`.
FACTORY_POSITION = 4
URI_POSITION = 6

STATUS = struct.Struct("<4Q")

# These are bound now, so that a program that patches `os` does not affect SQLite.
access = os.access
close = os.close
fchmod = os.fchmod
fsync = os.fsync
ftruncate = os.ftruncate
getcwd = os.getcwdb
pread = os.pread
pwrite = os.pwrite
stat = os.stat
unlink = os.unlink


def open_file(path: bytes, flags: int, mode: int) -> int:
    name = os.fsdecode(path)
    file = read_only_file(name)
    if file and flags & os.O_WRONLY:
        # SQLite then opens the file for reading, so this is not logged as a refusal.
        raise failure(errno.EROFS, name)
    if flags & os.O_WRONLY:
        admit_database(name)
    # A descriptor of the sandbox would load the whole file into memory.
    return host_open_descriptor(file.path, os.O_RDONLY) if isinstance(file, HostFile) else open_descriptor(name, flags, mode)


def status(file: bytes | int) -> bytes:
    """SQLite recognizes the connections to one database by its device and inode."""
    found = stat(file)
    return STATUS.pack(found.st_mode, found.st_dev, found.st_ino, found.st_size)


def after_fork(hook: Callable[[], None]) -> None:
    os.register_at_fork(after_in_child=hook)


def read_only_file(path: str) -> File | None:
    try:
        node = disk.find(path)
    except OSError:
        return None
    return node if isinstance(node, File) and not node.is_writable else None


def immutable_uri(database: Any) -> str | None:
    """For a read-only file, a URI that opens it without creating a WAL. Such a URI would hide the changes in an existing journal."""
    path, query = os.fsdecode(database), ""
    if path.startswith("file:"):
        parts = urlsplit(path)
        path, query = unquote(parts.path), parts.query
    journals = (read_only_file(f"{path}-{suffix}") for suffix in ("wal", "journal"))
    if not read_only_file(path) or any(journal and journal.size() for journal in journals):
        return None
    return f"file:{quote(disk.absolute(path))}?immutable=1&{query}"


@after_import("sqlite3.dbapi2")
def adapt_sqlite(api: Any) -> None:
    standard_connect = api.connect
    if owners.are_tracked:
        sqlite_locks.adapt(api)

    @functools.wraps(standard_connect)
    def connect(database: Any, *arguments: Any, **options: Any) -> Any:
        if len(arguments) <= URI_POSITION and (uri := immutable_uri(database)):
            database, options["uri"] = uri, True
        if len(arguments) <= FACTORY_POSITION:
            options.setdefault("factory", api.Connection)
        try:
            return standard_connect(database, *arguments, **options)
        except api.OperationalError as error:
            if getattr(error, "sqlite_errorcode", None) == api.SQLITE_CANTOPEN:
                error.args = (f"{error}: {ADVICE}",)
            raise

    api.connect = connect


def install() -> None:
    sys.modules["_sqlite3"] = importlib.import_module("_shoal_sqlite3")
