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
from .descriptors import opened, refuse_relative
from .tree import USER, Directory, Node, disk, failure, read_only
from .volume import VolumeDirectory, writable


class DirEntry:
    __class_getitem__: Any = classmethod(GenericAlias)

    def __init__(self, directory: Any, name: Any, node: Node) -> None:
        self.name = name
        self.path = posixpath.join(directory, name)
        self.node = node

    def __fspath__(self) -> Any:
        return self.path

    def inode(self) -> int:
        return self.node.status().st_ino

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
        directory = disk.directory(path)
        nodes = {os.fsencode(name) if isinstance(path, bytes) else name: directory.child(name) for name in directory.names()}
        self.entries = iter([DirEntry(path, name, node) for name, node in nodes.items() if node])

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
    names = disk.directory(path).names()
    return list(map(os.fsencode, names)) if isinstance(path, bytes) else names


def status(path: Any, *, dir_fd: int | None = None, follow_symlinks: bool = True) -> os.stat_result:
    refuse_relative(dir_fd)
    return os.fstat(path) if isinstance(path, int) else disk.find(path).status()


def access(path: Any, mode: int, *, dir_fd: int | None = None, **_: object) -> bool:
    refuse_relative(dir_fd)
    try:
        node = disk.find(path)
    except OSError:
        return False
    is_writable = node.is_writable or disk.is_mounted(disk.absolute(path))
    return (is_writable or not mode & os.W_OK) and (isinstance(node, Directory) or not mode & os.X_OK)


def chdir(path: Any) -> None:
    disk.directory(path)
    disk.current = disk.absolute(path)


def mkdir(path: Any, mode: int = 0o777, *, dir_fd: int | None = None) -> None:
    if access(path, os.F_OK, dir_fd=dir_fd):
        raise failure(errno.EEXIST, os.fspath(path))
    # If the parent is missing, a recursive call continues with the parent.
    parent, name = disk.new_place(path, logged=(errno.EROFS,))
    parent.create_directory(name, mode & 0o777 & ~disk.umask)


def rmdir(path: Any, *, dir_fd: int | None = None) -> None:
    refuse_relative(dir_fd)
    if disk.directory(path).names():
        raise failure(errno.ENOTEMPTY, os.fspath(path))
    if disk.absolute(path) in disk.mounts:
        raise failure(errno.EBUSY, os.fspath(path))
    parent, name = disk.place(path)
    parent.remove(name)


def unlink(path: Any, *, dir_fd: int | None = None) -> None:
    refuse_relative(dir_fd)
    if isinstance(disk.find(path), Directory):
        raise failure(errno.EISDIR, os.fspath(path))
    parent, name = disk.place(path)
    parent.remove(name)


def rename(src: Any, dst: Any, *, src_dir_fd: int | None = None, dst_dir_fd: int | None = None) -> None:
    refuse_relative(src_dir_fd, dst_dir_fd)
    node = disk.find(src)
    new_parent, new_name = disk.new_place(dst)
    old_parent, old_name = disk.place(src)
    if old_parent.device != new_parent.device:
        raise OSError(errno.EXDEV, os.strerror(errno.EXDEV), os.fspath(src), None, os.fspath(dst))
    if disk.absolute(dst) == disk.absolute(src):
        return
    if disk.absolute(dst).startswith(disk.absolute(src) + "/"):
        raise failure(errno.EINVAL, os.fspath(src))
    # A Volume replaces the target in the same operation, so that no crash can lose both files.
    if not isinstance(new_parent, VolumeDirectory) and new_parent.child(new_name):
        (rmdir if isinstance(node, Directory) else unlink)(dst)
    old_parent.move(old_name, new_parent, new_name)


def changeable(path: Any, dir_fd: int | None, is_stored: bool = True) -> Node | None:
    """`path` may be a descriptor. None if a Volume would not store the change, so that it needs no copy of a packaged file."""
    refuse_relative(dir_fd)
    if isinstance(path, int) and path not in opened:
        raise failure(errno.EBADF, None)
    node = opened[path].file if isinstance(path, int) else disk.find(path)
    if isinstance(path, int):
        if not node.is_writable:
            raise read_only(str(path))
        return node
    return writable(path, node) if is_stored or not disk.is_mounted(disk.absolute(path)) else None


def chmod(path: Any, mode: int, *, dir_fd: int | None = None, **_: object) -> None:
    if node := changeable(path, dir_fd, is_stored=False):
        node.set_permissions(stat.S_IMODE(mode))


def chown(path: Any, uid: int, gid: int, *, dir_fd: int | None = None, **_: object) -> None:
    changeable(path, dir_fd, is_stored=False)
    if not {uid, gid} <= {-1, USER}:
        raise failure(errno.EPERM, path, "Operation not permitted: a sandbox has only one user")


def umask(mask: int, /) -> int:
    previous, disk.umask = disk.umask, mask & 0o777
    return previous


def utime(
    path: Any, times: tuple[float, float] | None = None, *, ns: tuple[int, int] | None = None, dir_fd: int | None = None, **_: object
) -> None:
    if node := changeable(path, dir_fd):
        node.set_modified(ns[1] if ns else round(times[1] * 1e6) * 1000 if times else time.time_ns())


def truncate(path: Any, length: int) -> None:
    with open(path, "r+b", closefd=not isinstance(path, int)) as file:
        file.truncate(length)


def readlink(path: Any, *, dir_fd: int | None = None) -> NoReturn:
    refuse_relative(dir_fd)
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
