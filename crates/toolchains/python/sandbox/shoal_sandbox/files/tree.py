"""The files and directories that a program sees. Only those below /tmp and in the mounts of a Volume can change."""

import contextlib
import errno
import io
import itertools
import json
import os
import posixpath
import stat
import time
import zlib
from typing import Any

from ..refusals import PROBING, callers

# Taken before they are replaced.
host_open, host_listdir, host_stat = io.open, os.listdir, os.stat

PROJECT = "/app"
READ_ONLY = "Read-only file system: a sandbox writes only below /tmp and in a Volume"
LENGTH_BYTES = 4

# The user and the group of a program are `nobody`. Root owns the files that the program cannot change.
USER = 65534

# A path may come from a request.
LOGGED_PATHS_MAX = 10
LOGGED_PATH_LENGTH_MAX = 400

inodes = itertools.count(1)
logged_paths: set[str] = set()


def failure(number: int, path: object, message: str | None = None) -> OSError:
    return OSError(number, message or os.strerror(number), path)


def read_only(path: Any) -> OSError:
    return failure(errno.EROFS, os.fspath(path), READ_ONLY)


def log_refused_write(path: Any) -> None:
    """Logs that the program could not create or change `path`, if a Volume would allow it. The CLI reads this line."""
    whole = disk.absolute(path)
    shown = "".join(letter if letter.isprintable() else "?" for letter in whole[:LOGGED_PATH_LENGTH_MAX])
    if shown in logged_paths or len(logged_paths) >= LOGGED_PATHS_MAX or f"{whole}/".startswith("/tmp/") or disk.is_mounted(whole):
        return
    if "__pycache__" in whole.split("/") or any(frame.f_code.co_filename in PROBING for frame in callers()):
        return
    logged_paths.add(shown)
    # The program may have redirected `sys.stderr` to a logger, whose handler may be the caller.
    with contextlib.suppress(OSError):
        os.write(2, f"warning: E0320: a write to {shown} denied: the path is read-only; to keep files there, mount a Volume\n".encode())


class Node:
    device = 1
    is_writable = False

    def __init__(self, mode: int) -> None:
        self.mode = mode
        self.inode = next(inodes)
        self.modified = disk.modified

    def size(self) -> int:
        return 0

    def status(self) -> os.stat_result:
        seconds, nanos = int(self.modified), int(self.modified * 1e9)
        times = {f"st_{name}time": self.modified for name in "amc"} | {f"st_{name}time_ns": nanos for name in "amc"}
        owner = USER if self.is_writable else 0
        fields = (self.mode, self.inode, self.device, 1, owner, owner, self.size(), seconds, seconds, seconds)
        return os.stat_result(fields, times | {"st_blksize": 4096})

    def set_modified(self, nanos: int) -> None:
        self.modified = nanos / 1e9

    def set_permissions(self, permissions: int) -> None:
        self.mode = stat.S_IFMT(self.mode) | permissions


class File(Node):
    def __init__(self) -> None:
        super().__init__(stat.S_IFREG | 0o444)

    def content(self) -> bytes | bytearray:
        raise NotImplementedError


class PackedFile(File):
    """A file of the component. The builder's `archive` module has the format."""

    def __init__(self, blobs: memoryview, place: list[int]) -> None:
        super().__init__()
        self.length, start, middle, end = place
        self.data = blobs[start:middle]
        self.code = blobs[middle:end]

    def size(self) -> int:
        return self.length

    def content(self) -> bytes:
        if not self.data:
            raise failure(errno.ENOENT, None, "No such file or directory: a component has only the bytecode of the standard library")
        return zlib.decompress(self.data)


class HostFile(File):
    """A file from `files` of the manifest."""

    def __init__(self, path: str, length: int) -> None:
        super().__init__()
        self.path = path
        self.length = length

    def size(self) -> int:
        return self.length

    def content(self) -> bytes:
        with host_open(self.path, "rb", buffering=0) as file:
            return file.readall()


class TemporaryFile(File):
    def __init__(self, permissions: int) -> None:
        super().__init__()
        self.mode = stat.S_IFREG | permissions
        self.modified = time.time()
        self.is_writable = True
        self.data = bytearray()

    def size(self) -> int:
        return len(self.data)

    def content(self) -> bytearray:
        return self.data


class Directory(Node):
    def __init__(self, index: dict[str, Any] | None = None, blobs: memoryview = memoryview(b"")) -> None:  # noqa: B008
        super().__init__(stat.S_IFDIR | 0o555)
        self.index = index or {}
        self.blobs = blobs
        self.unpacked: dict[str, Node] = {}

    @classmethod
    def temporary(cls, permissions: int) -> Directory:
        directory = cls()
        directory.mode = stat.S_IFDIR | permissions
        directory.modified = time.time()
        directory.is_writable = True
        return directory

    @property
    def entries(self) -> dict[str, Node]:
        """Made at the first look, since a program uses few of its packages' directories."""
        for name, entry in self.index.items():
            self.unpacked[name] = Directory(entry, self.blobs) if isinstance(entry, dict) else PackedFile(self.blobs, entry)
        self.index = {}
        return self.unpacked

    def names(self) -> list[str]:
        return list(self.entries)

    def child(self, name: str) -> Node | None:
        return self.entries.get(name)

    def create_file(self, name: str, permissions: int) -> File:
        file = self.entries[name] = TemporaryFile(permissions)
        return file

    def create_directory(self, name: str, permissions: int) -> None:
        self.entries[name] = Directory.temporary(permissions)

    def remove(self, name: str) -> None:
        del self.entries[name]

    def move(self, name: str, target: Directory, new_name: str) -> None:
        target.entries[new_name] = self.entries.pop(name)


class Disk:
    def __init__(self) -> None:
        # The time of all files of the component: the start of the sandbox. A constant would keep old files in the caches of browsers.
        self.modified = 0.0
        self.current = "/"
        self.umask = 0o022
        self.top: dict[str, Node] = {}
        # Why a path of the project is not in the component.
        self.left_out: dict[str, str] = {}
        # The paths of the Volume.
        self.mounts: list[str] = []

    def mount(self, archive: memoryview) -> dict[str, Any]:
        """Replaces all files by those of the component. Returns what the builder has noted about the program."""
        self.modified = time.time()
        self.current = PROJECT
        temporary = Directory.temporary(0o1777)
        temporary.create_directory("scratch", 0o1777)
        self.top = {"tmp": temporary}
        notes: dict[str, Any] = {}
        while archive:
            index_end = LENGTH_BYTES + int.from_bytes(archive[:LENGTH_BYTES], "little")
            layer = json.loads(bytes(archive[LENGTH_BYTES:index_end]))
            layer_end = index_end + layer["length"]
            self.top[layer["directory"]] = Directory(layer["files"], archive[index_end:layer_end])
            notes |= layer["notes"]
            archive = archive[layer_end:]
        self.left_out = notes["leftOut"]
        return notes

    def absolute(self, path: Any) -> str:
        name = os.fsdecode(path)
        if "\0" in name:
            raise ValueError("embedded null byte")
        if not name:
            raise failure(errno.ENOENT, name)
        return "/" + posixpath.normpath(posixpath.join(self.current, name)).lstrip("/")

    def find(self, path: Any) -> Node:
        whole = self.absolute(path)
        first, *names = whole[1:].split("/")
        node = self.top.get(first) if first else self.root()
        for name in names:
            if isinstance(node, File):
                raise failure(errno.ENOTDIR, os.fspath(path))
            node = node.child(name) if isinstance(node, Directory) else None
        if node is None:
            raise failure(errno.ENOENT, os.fspath(path), self.why_missing(whole))
        return node

    def root(self) -> Directory:
        directory = Directory()
        directory.unpacked = self.top
        return directory

    def why_missing(self, path: str) -> str | None:
        while path != "/":
            if path in self.left_out:
                remedy = "add it with `files` in the manifest"
                return f"No such file or directory: the build has left out {path}, {self.left_out[path]}; {remedy}"
            path = posixpath.dirname(path)
        return None

    def is_mounted(self, whole: str) -> bool:
        return any(f"{whole}/".startswith(f"{mount}/") for mount in self.mounts)

    def directory(self, path: Any) -> Directory:
        node = self.find(path)
        if not isinstance(node, Directory):
            raise failure(errno.ENOTDIR, os.fspath(path))
        return node

    def place(self, path: Any) -> tuple[Directory, str]:
        """The directory of `path`, which is about to change, and its name there."""
        above, name = posixpath.split(self.absolute(path))
        try:
            parent = self.directory(above)
        except OSError as error:
            raise failure(error.errno or errno.ENOENT, os.fspath(path)) from None
        if not parent.is_writable:
            raise read_only(path)
        parent.modified = time.time()
        return parent, name

    def new_place(self, path: Any, logged: tuple[int, ...] = (errno.EROFS, errno.ENOENT)) -> tuple[Directory, str]:
        """The same for a path that is about to be created."""
        try:
            return self.place(path)
        except OSError as error:
            if error.errno in logged:
                log_refused_write(path)
            raise


def add_host_files(entries: dict[str, Node], path: str) -> None:
    """They hide files of the component that have the same path. Below a mount, the host shows them together with the Volume."""
    try:
        names = host_listdir(path)
    except OSError:
        return
    for name in names:
        below = posixpath.join(path, name)
        if below in disk.mounts:
            continue
        status = host_stat(below)
        if not stat.S_ISDIR(status.st_mode):
            entries[name] = HostFile(below, status.st_size)
            continue
        directory = entries.get(name)
        if not isinstance(directory, Directory):
            directory = entries[name] = Directory()
        add_host_files(directory.entries, below)


disk = Disk()
