"""The calls of `os` that take a path, and those for the owner and the permissions of files."""

import errno
import os
import posix
import posixpath
import stat
import time
from collections.abc import Iterator
from types import GenericAlias
from typing import Any, NoReturn, Self

from ..patching import replace
from .descriptors import opened
from .tree import USER, Directory, Node, disk, failure, read_only


class DirEntry:
    __class_getitem__: Any = classmethod(GenericAlias)

    def __init__(self, directory: Any, name: Any, node: Node) -> None:
        self.name = name
        self.path = posixpath.join(directory, name)
        self.node = node

    def __fspath__(self) -> Any:
        return self.path

    def inode(self) -> int:
        return self.node.inode

    def is_dir(self, *, follow_symlinks: bool = True) -> bool:
        return isinstance(self.node, Directory)

    def is_file(self, *, follow_symlinks: bool = True) -> bool:
        return not self.is_dir()

    def is_symlink(self) -> bool:
        return False

    is_junction = is_symlink

    def stat(self, *, follow_symlinks: bool = True) -> os.stat_result:
        return self.node.status()


class Scan(Iterator[DirEntry]):
    """What `os.scandir` returns."""

    def __init__(self, path: Any = None) -> None:
        path = "." if path is None else os.fspath(path)
        nodes = disk.directory(path).entries.values()
        self.entries = iter([DirEntry(path, name, node) for name, node in zip(listdir(path), nodes, strict=True)])

    def __next__(self) -> DirEntry:
        return next(self.entries)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self.entries = iter(())


def listdir(path: Any = None) -> list[Any]:
    path = "." if path is None else os.fspath(path)
    names = list(disk.directory(path).entries)
    return list(map(os.fsencode, names)) if isinstance(path, bytes) else names


def status(path: Any, *, dir_fd: None = None, follow_symlinks: bool = True) -> os.stat_result:
    return os.fstat(path) if isinstance(path, int) else disk.find(path).status()


def access(path: Any, mode: int, **_: object) -> bool:
    try:
        node = disk.find(path)
    except OSError:
        return False
    return (node.is_temporary or not mode & os.W_OK) and (isinstance(node, Directory) or not mode & os.X_OK)


def chdir(path: Any) -> None:
    disk.directory(path)
    disk.current = disk.absolute(path)


def mkdir(path: Any, mode: int = 0o777, *, dir_fd: None = None) -> None:
    if access(path, os.F_OK):
        raise failure(errno.EEXIST, os.fspath(path))
    entries, name = disk.place(path)
    entries[name] = Directory.temporary(mode & 0o777 & ~disk.umask)


def rmdir(path: Any, *, dir_fd: None = None) -> None:
    if disk.directory(path).entries:
        raise failure(errno.ENOTEMPTY, os.fspath(path))
    entries, name = disk.place(path)
    del entries[name]


def unlink(path: Any, *, dir_fd: None = None) -> None:
    if isinstance(disk.find(path), Directory):
        raise failure(errno.EISDIR, os.fspath(path))
    entries, name = disk.place(path)
    del entries[name]


def rename(src: Any, dst: Any, *, src_dir_fd: None = None, dst_dir_fd: None = None) -> None:
    node = disk.find(src)
    old_entries, old_name = disk.place(src)
    new_entries, new_name = disk.place(dst)
    replaced = new_entries.get(new_name)
    if replaced is node:
        return
    if disk.absolute(dst).startswith(disk.absolute(src) + "/"):
        raise failure(errno.EINVAL, os.fspath(src))
    if replaced:
        (rmdir if isinstance(node, Directory) else unlink)(dst)
    new_entries[new_name] = old_entries.pop(old_name)


def changeable(path: Any) -> Node:
    """`path` may be a descriptor."""
    if isinstance(path, int) and path not in opened:
        raise failure(errno.EBADF, None)
    node = opened[path].file if isinstance(path, int) else disk.find(path)
    if not node.is_temporary:
        raise read_only(str(path) if isinstance(path, int) else path)
    return node


def chmod(path: Any, mode: int, **_: object) -> None:
    node = changeable(path)
    node.mode = stat.S_IFMT(node.mode) | stat.S_IMODE(mode)


def chown(path: Any, uid: int, gid: int, **_: object) -> None:
    changeable(path)
    if not {uid, gid} <= {-1, USER}:
        raise failure(errno.EPERM, path, "Operation not permitted: a sandbox has only one user")


def umask(mask: int, /) -> int:
    previous, disk.umask = disk.umask, mask & 0o777
    return previous


def utime(path: Any, times: tuple[float, float] | None = None, *, ns: tuple[int, int] | None = None, **_: object) -> None:
    changeable(path).modified = ns[1] / 1e9 if ns else float(times[1]) if times else time.time()


def truncate(path: Any, length: int) -> None:
    with open(path, "r+b", closefd=not isinstance(path, int)) as file:
        file.truncate(length)


def readlink(path: Any, *, dir_fd: None = None) -> NoReturn:
    disk.find(path)
    raise failure(errno.EINVAL, os.fspath(path))


def link(_: Any, dst: Any, *__: object, **___: object) -> NoReturn:
    raise failure(errno.ENOTSUP, os.fspath(dst), "Not supported: a sandbox has no links between files")


def install() -> None:
    for module in (os, posix):
        replace(module, stat=status, lstat=status, access=access, listdir=listdir, scandir=Scan, DirEntry=DirEntry)
        replace(module, chdir=chdir, getcwd=lambda: disk.current, getcwdb=lambda: os.fsencode(disk.current))
        replace(module, mkdir=mkdir, rmdir=rmdir, unlink=unlink, remove=unlink, rename=rename, replace=rename)
        replace(module, chmod=chmod, utime=utime, truncate=truncate, readlink=readlink, link=link, symlink=link)
        replace(module, fchmod=chmod, chown=chown, fchown=chown, lchown=chown, umask=umask)
        replace(module, **dict.fromkeys(("getuid", "geteuid", "getgid", "getegid"), lambda: USER))
    # Libraries look here before they pass a descriptor for a path.
    replace(os, supports_dir_fd=set(), supports_fd=set(), supports_follow_symlinks={os.stat, os.chmod, os.utime})
