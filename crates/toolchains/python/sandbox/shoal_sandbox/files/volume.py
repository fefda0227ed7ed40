"""The mounts of a Volume. Every operation is a call of the C library, so no write waits in a buffer.

The host shows `files` below a mount. This module does the same for the files of the component: every change goes to the Volume.
"""

import errno
import os
import posixpath
import stat
from typing import Any

from wit_world.imports import preopens
from wit_world.imports.wasi_filesystem_types import DescriptorFlags

from .tree import USER, Directory, File, Node, add_host_files, disk, failure, host_listdir, host_stat, read_only

# Taken before they are replaced.
host_open_descriptor, host_mkdir, host_rename = os.open, os.mkdir, os.rename
host_rmdir, host_unlink, host_utime = os.rmdir, os.unlink, os.utime

DEVICE = 2

# A Volume stores no permissions. These are the permissions that Go reports too.
FILE_MODE, DIRECTORY_MODE = stat.S_IFREG | 0o600, stat.S_IFDIR | 0o700

PACKAGED = "Read-only file system: a file of the project can be changed in a Volume, but not deleted or renamed"

# The name of an unfinished copy.
STAGED = ".shoal-copy"


class VolumeFile(File):
    """`place` is a path, or the descriptor of the C library if the file is open."""

    device = DEVICE
    is_writable = True

    def __init__(self, place: str | int, found: os.stat_result | None = None) -> None:
        self.place = place
        self.found = found

    def size(self) -> int:
        return (self.found or host_stat(self.place)).st_size

    def status(self) -> os.stat_result:
        return converted(self.found or host_stat(self.place))

    def set_modified(self, nanos: int) -> None:
        host_utime(self.place, ns=(nanos, nanos))

    def set_permissions(self, permissions: int) -> None:
        pass


class VolumeDirectory(Directory):
    """It exists in the Volume, in the component, or in both."""

    device = DEVICE
    is_writable = True

    def __init__(self, path: str, packaged: Directory | None) -> None:
        self.path = path
        self.packaged = packaged

    def status(self) -> os.stat_result:
        if not self.packaged:
            return converted(host_stat(self.path))
        # The importer caches a listing until the time changes. The inode number must not change with the first write.
        return converted(stored(self.path) or self.packaged.status(), inode=(1 << 62) + self.packaged.inode)

    def set_modified(self, nanos: int) -> None:
        self.store()
        host_utime(self.path, ns=(nanos, nanos))

    def set_permissions(self, permissions: int) -> None:
        pass

    def names(self) -> list[str]:
        if not self.packaged:
            return host_listdir(self.path)
        names = dict.fromkeys([*self.packaged.names(), *(host_listdir(self.path) if stored(self.path) else [])])
        return [name for name in names if name != STAGED]

    def child(self, name: str) -> Node | None:
        path = self.path_of(name)
        found, packaged = stored(path), self.packaged and self.packaged.child(name)
        if isinstance(packaged, Directory) and (not found or stat.S_ISDIR(found.st_mode)):
            return VolumeDirectory(path, packaged)
        if not found:
            return packaged
        return VolumeDirectory(path, None) if stat.S_ISDIR(found.st_mode) else VolumeFile(path, found)

    def create_file(self, name: str, permissions: int) -> File:
        self.store()
        os.close(host_open_descriptor(self.path_of(name), os.O_WRONLY | os.O_CREAT))
        return VolumeFile(self.path_of(name))

    def store_file(self, name: str, content: bytes | bytearray) -> None:
        """The copy of a packaged file gets its name when it is complete."""
        self.store()
        staged = self.path_of(STAGED)
        try:
            with open(staged, "wb") as copy:
                copy.write(content)
            host_rename(staged, self.path_of(name))
        finally:
            if stored(staged):
                host_unlink(staged)

    def create_directory(self, name: str, permissions: int) -> None:
        self.store()
        host_mkdir(self.path_of(name))

    def remove(self, name: str) -> None:
        (host_rmdir if isinstance(self.removable(name), Directory) else host_unlink)(self.path_of(name))

    def move(self, name: str, target: Directory, new_name: str) -> None:
        assert isinstance(target, VolumeDirectory), "the caller has compared the devices"
        node, replaced = self.removable(name), target.packaged and target.child(new_name)
        if replaced and isinstance(node, Directory) != isinstance(replaced, Directory):
            raise failure(errno.ENOTDIR if isinstance(node, Directory) else errno.EISDIR, target.path_of(new_name))
        if isinstance(replaced, Directory) and replaced.names():
            raise failure(errno.ENOTEMPTY, target.path_of(new_name))
        target.store()
        host_rename(self.path_of(name), target.path_of(new_name))

    def removable(self, name: str) -> Node | None:
        if self.packaged and self.packaged.child(name):
            raise failure(errno.EROFS, self.path_of(name), PACKAGED)
        return self.child(name)

    def store(self) -> None:
        """A packaged directory is created in the Volume when it gets its first entry there."""
        if self.packaged:
            make_directories(self.path)

    def path_of(self, name: str) -> str:
        path = f"{self.path}/{name}"
        try:
            # The host would end the sandbox for a name that is not UTF-8.
            name.encode()
        except UnicodeEncodeError:
            raise failure(errno.EILSEQ, path) from None
        return path


def attach() -> None:
    """Adds the mounts and `files`. Runs in each sandbox, because a snapshot must not keep the preopened directories."""
    for descriptor, path in preopens.get_directories():
        with descriptor:
            if DescriptorFlags.MUTATE_DIRECTORY in descriptor.get_flags():
                disk.mounts.append(path)
    add_host_files(disk.top, "/")
    for path in disk.mounts:
        add_mount(path)


def add_mount(path: str) -> None:
    *parents, last = path[1:].split("/")
    entries = disk.top
    for name in parents:
        parent = entries.get(name)
        if not isinstance(parent, Directory):
            parent = entries[name] = Directory()
        entries = parent.entries
    packaged = entries.get(last)
    entries[last] = VolumeDirectory(path, packaged if isinstance(packaged, Directory) else None)


def stored(path: str) -> os.stat_result | None:
    try:
        return host_stat(path)
    except FileNotFoundError:
        return None


def make_directories(path: str) -> None:
    if not stored(path):
        make_directories(posixpath.dirname(path))
        host_mkdir(path)


def converted(found: os.stat_result, inode: int | None = None) -> os.stat_result:
    mode, seconds = DIRECTORY_MODE if stat.S_ISDIR(found.st_mode) else FILE_MODE, int(found.st_mtime)
    times = {f"st_{name}time": found.st_mtime for name in "amc"} | {f"st_{name}time_ns": found.st_mtime_ns for name in "amc"}
    fields = (mode, inode or found.st_ino, DEVICE, found.st_nlink, USER, USER, found.st_size, seconds, seconds, seconds)
    return os.stat_result(fields, times | {"st_blksize": 4096})


def writable[Kind: Node](path: Any, node: Kind, keeps_content: bool = True) -> Kind | VolumeFile:
    """The node at `path`, which the program is about to change. Below a mount, the Volume first gets its own copy."""
    if node.is_writable:
        return node
    parent, name = disk.new_place(path)
    if not isinstance(parent, VolumeDirectory) or not isinstance(node, File):
        raise read_only(path)
    parent.store_file(name, node.content() if keeps_content else b"")
    return VolumeFile(parent.path_of(name))
