"""Open files: the calls of `os` that take a descriptor, and `open` on top of them."""

import builtins
import errno
import io
import itertools
import os
import posix
import time
import tokenize
from collections.abc import Buffer, Callable
from typing import Any

from ..patching import replace
from .tree import File, Node, TemporaryFile, disk, failure, host_open
from .volume import VolumeFile, host_open_descriptor, writable

# Lower ones belong to the C library, and sockets have the odd ones.
FIRST_DESCRIPTOR = 1000
STANDARD_STREAMS = {"/dev/stdin": 0, "/dev/stdout": 1, "/dev/stderr": 2}
ACCESS = os.O_RDONLY | os.O_WRONLY

# Bounds the copy that the host makes of one read or write.
TRANSFER_BYTES_MAX = 1 << 20

# Taken before they are replaced.
host_close, host_ftruncate, host_pread, host_pwrite = os.close, os.ftruncate, os.pread, os.pwrite


class OpenFile:
    """It is used as it is for a directory, which programs open in order to lock or flush it."""

    def __init__(self, file: Node, flags: int) -> None:
        self.file = file
        self.flags = flags
        self.position = 0
        # The number of its descriptors.
        self.references = 0
        # The operation of `flock` that it holds, or 0.
        self.lock = 0

    def read(self, length: int) -> bytes:
        piece = self.pread(length, self.position)
        self.position += len(piece)
        return piece

    def write(self, data: Buffer) -> int:
        length = self.pwrite(data, self.position)
        self.position = self.size() if self.flags & os.O_APPEND else self.position + length
        return length

    def pread(self, length: int, offset: int) -> bytes:
        if offset < 0:
            raise failure(errno.EINVAL, None)
        self.require(os.O_RDONLY)
        return self.load(length, offset)

    def pwrite(self, data: Buffer, offset: int) -> int:
        if offset < 0:
            raise failure(errno.EINVAL, None)
        self.require(os.O_WRONLY)
        return self.store(bytes(data), self.size() if self.flags & os.O_APPEND else offset)

    def lseek(self, offset: int, whence: int) -> int:
        position = offset + (self.size() if whence == os.SEEK_END else (0, self.position)[whence])
        if position < 0:
            raise failure(errno.EINVAL, None)
        self.position = position
        return position

    def ftruncate(self, length: int) -> None:
        self.require(os.O_WRONLY)
        if length < 0:
            raise failure(errno.EINVAL, None)
        self.resize(length)

    def fstat(self) -> os.stat_result:
        return self.file.status()

    def fsync(self) -> None:
        """Nothing lies below memory, and the node holds back responses until a Volume has stored the earlier writes."""

    def isatty(self) -> bool:
        return False

    def dup(self) -> int:
        return register(self)

    def require(self, access: int) -> None:
        if not self.flags & access:
            raise failure(errno.EBADF, None)

    def size(self) -> int:
        return 0

    def load(self, length: int, offset: int) -> bytes:
        raise failure(errno.EISDIR, None)

    def store(self, piece: bytes, offset: int) -> int:
        raise failure(errno.EISDIR, None)

    def resize(self, length: int) -> None:
        raise failure(errno.EISDIR, None)

    def release(self) -> None:
        """Its last descriptor is closed."""


class OpenMemoryFile(OpenFile):
    def __init__(self, file: File, flags: int) -> None:
        super().__init__(file, flags)
        self.data = file.content()

    def size(self) -> int:
        return len(self.data)

    def load(self, length: int, offset: int) -> bytes:
        return bytes(self.data[offset : offset + length])

    def store(self, piece: bytes, offset: int) -> int:
        content = self.changeable()
        content.extend(bytes(max(0, offset - len(content))))
        content[offset : offset + len(piece)] = piece
        return len(piece)

    def resize(self, length: int) -> None:
        content = self.changeable()
        content[length:] = bytes(max(0, length - len(content)))

    def changeable(self) -> bytearray:
        if not isinstance(self.data, bytearray):
            raise failure(errno.EBADF, None)
        self.file.modified = time.time()
        return self.data


class NullDevice(OpenMemoryFile):
    def store(self, piece: bytes, offset: int) -> int:
        return len(piece)


class RandomDevice(NullDevice):
    def load(self, length: int, offset: int) -> bytes:
        return os.urandom(min(length, TRANSFER_BYTES_MAX))


DEVICES = {os.devnull: NullDevice, "/dev/random": RandomDevice, "/dev/urandom": RandomDevice}


class OpenVolumeFile(OpenFile):
    def __init__(self, path: str, flags: int) -> None:
        # With truncation, the host need not copy a file of `files`.
        truncation = flags & os.O_TRUNC if flags & os.O_WRONLY else 0
        self.descriptor = host_open_descriptor(path, (flags & ACCESS or os.O_RDONLY) | truncation)
        super().__init__(VolumeFile(self.descriptor), flags)

    def size(self) -> int:
        return self.file.size()

    def load(self, length: int, offset: int) -> bytes:
        pieces = []
        while length > 0 and (piece := host_pread(self.descriptor, min(length, TRANSFER_BYTES_MAX), offset)):
            pieces.append(piece)
            length, offset = length - len(piece), offset + len(piece)
        return b"".join(pieces)

    def store(self, piece: bytes, offset: int) -> int:
        """Programs rarely check the result of `os.write`, so a write that ends early is an error."""
        done = 0
        while done < len(piece):
            written = host_pwrite(self.descriptor, piece[done : done + TRANSFER_BYTES_MAX], offset + done)
            if not written:
                raise failure(errno.EIO, None)
            done += written
        return done

    def resize(self, length: int) -> None:
        host_ftruncate(self.descriptor, length)

    def release(self) -> None:
        host_close(self.descriptor)


opened: dict[int, OpenFile] = {}
numbers = itertools.count(FIRST_DESCRIPTOR, 2)


def register(file: OpenFile) -> int:
    descriptor = next(numbers)
    opened[descriptor] = file
    file.references += 1
    return descriptor


def open_descriptor(path: Any, flags: int, mode: int = 0o777, *, dir_fd: int | None = None) -> int:
    refuse_relative(dir_fd)
    whole = disk.absolute(path)
    if whole in DEVICES:
        return register(DEVICES[whole](TemporaryFile(mode), flags))
    try:
        node = disk.find(path)
    except FileNotFoundError:
        if not flags & os.O_CREAT:
            raise
        parent, name = disk.new_place(path)
        node = parent.create_file(name, mode & 0o777 & ~disk.umask)
    else:
        if flags & os.O_CREAT and flags & os.O_EXCL:
            raise failure(errno.EEXIST, os.fspath(path))
    if not isinstance(node, File):
        if flags & (os.O_WRONLY | os.O_CREAT):
            raise failure(errno.EISDIR, os.fspath(path))
        return register(OpenFile(node, flags))
    if flags & os.O_DIRECTORY:
        raise failure(errno.ENOTDIR, os.fspath(path))
    if flags & os.O_WRONLY:
        node = writable(path, node, keeps_content=not flags & os.O_TRUNC)
    file = OpenVolumeFile(whole, flags) if isinstance(node, VolumeFile) else OpenMemoryFile(node, flags)
    descriptor = register(file)
    if flags & os.O_TRUNC and flags & os.O_WRONLY:
        try:
            file.resize(0)
        except OSError:
            close(descriptor)
            raise
    return descriptor


def refuse_relative(*directories: int | None) -> None:
    """As CPython does on a system without `openat`. `os.supports_dir_fd` is empty."""
    if any(directory is not None for directory in directories):
        raise NotImplementedError("dir_fd unavailable on this platform")


def close(descriptor: int) -> None:
    file = opened.pop(descriptor, None)
    if file is None:
        return host_close(descriptor)
    file.references -= 1
    if not file.references:
        file.release()


def by_descriptor(name: str) -> Callable[..., Any]:
    of_host = getattr(posix, name)

    def call(descriptor: int, *arguments: Any) -> Any:
        file = opened.get(descriptor)
        return getattr(file, name)(*arguments) if file else of_host(descriptor, *arguments)

    return call


def flags_of(mode: str) -> int:
    kinds = {"r": 0, "w": os.O_CREAT | os.O_TRUNC, "x": os.O_CREAT | os.O_EXCL, "a": os.O_CREAT | os.O_APPEND}
    chosen = [letter for letter in mode if letter in kinds]
    if len(chosen) != 1 or not set(mode) <= set("rwxab+t") or len(set(mode)) < len(mode):
        raise ValueError(f"invalid mode: {mode!r}")
    return kinds[chosen[0]] | (ACCESS if "+" in mode else os.O_RDONLY if "r" in mode else os.O_WRONLY)


class FileIO(io.RawIOBase):
    descriptor = -1
    closefd = False

    def __init__(self, file: Any, mode: str = "r", closefd: bool = True, opener: Callable[[Any, int], int] | None = None) -> None:
        self.flags = flags_of(mode)
        self.name = file if isinstance(file, int) else os.fspath(file)
        if isinstance(file, int):
            self.descriptor = file
        else:
            self.descriptor = opener(self.name, self.flags) if opener else open_descriptor(file, self.flags, 0o666)
        self.closefd = closefd
        if (found := opened.get(self.descriptor)) and not isinstance(found.file, File):
            self.closefd = not isinstance(file, int)
            self.close()
            raise failure(errno.EISDIR, self.name)
        kind = next(letter for letter in mode if letter in "rwxa")
        self.mode = f"{kind.replace('w', 'r')}b+" if "+" in mode else f"{kind}b"
        if "a" in mode and self.seekable():
            self.seek(0, os.SEEK_END)

    def fileno(self) -> int:
        if self.closed:
            raise ValueError("I/O operation on closed file")
        return self.descriptor

    def readable(self) -> bool:
        return bool(self.flags & os.O_RDONLY)

    def writable(self) -> bool:
        return bool(self.flags & os.O_WRONLY)

    def seekable(self) -> bool:
        return self.descriptor >= FIRST_DESCRIPTOR

    def readinto(self, buffer: Buffer) -> int:
        target = memoryview(buffer).cast("B")
        piece = os.read(self.fileno(), len(target))
        target[: len(piece)] = piece
        return len(piece)

    def readall(self) -> bytes:
        file = opened.get(self.fileno())
        return file.read(file.size()) if file else super().readall()

    def write(self, data: Buffer) -> int:
        return os.write(self.fileno(), data)

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        return os.lseek(self.fileno(), offset, whence)

    def truncate(self, size: int | None = None) -> int:
        length = self.tell() if size is None else size
        os.ftruncate(self.fileno(), length)
        return length

    def close(self) -> None:
        if not self.closed:
            super().close()
            if self.closefd:
                close(self.descriptor)


def open_file(
    file: Any,
    mode: str = "r",
    buffering: int = -1,
    encoding: str | None = None,
    errors: str | None = None,
    newline: str | None = None,
    closefd: bool = True,
    opener: Callable[[Any, int], int] | None = None,
) -> Any:
    if isinstance(file, str) and file in STANDARD_STREAMS:
        file, closefd = STANDARD_STREAMS[file], False
    if isinstance(file, int) and file < FIRST_DESCRIPTOR:
        return host_open(file, mode.replace("a", "w"), buffering, encoding, errors, newline, closefd)
    if "b" in mode and (encoding, errors, newline) != (None, None, None):
        raise ValueError("binary mode doesn't take an encoding, errors or newline argument")
    raw = FileIO(file, mode, closefd, opener)
    if buffering == 0 and "b" in mode:
        return raw
    buffered: Any = (io.BufferedRandom if "+" in mode else io.BufferedReader if "r" in mode else io.BufferedWriter)(raw)
    if "b" in mode:
        return buffered
    text = io.TextIOWrapper(buffered, encoding, errors, newline, line_buffering=buffering == 1)
    replace(text, mode=mode)
    return text


def install() -> None:
    names = ("read", "write", "pread", "pwrite", "lseek", "ftruncate", "fstat", "fsync", "isatty", "dup")
    calls = {name: by_descriptor(name) for name in names}
    for module in (os, posix):
        replace(module, open=open_descriptor, close=close, fdatasync=calls["fsync"], **calls)
        # No process could inherit a descriptor.
        replace(module, get_inheritable=lambda _: False, set_inheritable=lambda *_: None)
    replace(builtins, open=open_file)
    # It is loaded before this module, and tracebacks read their lines through it.
    replace(tokenize, _builtin_open=open_file)
    replace(io, open=open_file, FileIO=FileIO, open_code=lambda path: open_file(path, "rb"))
