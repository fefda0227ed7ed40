"""The mounts of a Volume. Every operation is a call of the C library, so no write waits in a buffer.

A mount overlays the packaged directory of the same path. Packaged files stay read-only, and new names go to the Volume.
"""

import contextlib
import errno
import os
import posixpath
import stat

from wit_world.imports import preopens
from wit_world.imports.wasi_filesystem_types import DescriptorFlags

from ..refusals import refused
from .tree import USER, Directory, File, Node, disk, failure, host_listdir, host_stat

# Taken before they are replaced.
host_open_descriptor, host_mkdir, host_rename = os.open, os.mkdir, os.rename
host_rmdir, host_unlink, host_utime = os.rmdir, os.unlink, os.utime

DEVICE = 2

# A Volume stores no permissions. These are the permissions that Go reports too.
FILE_MODE, DIRECTORY_MODE = stat.S_IFREG | 0o600, stat.S_IFDIR | 0o700

PACKAGED = "Read-only file system: this path is part of the component; to change it, move it from the project into the Volume"

# The packaged paths that the Volume hides, once they are logged.
hidden: set[str] = set()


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
        return list(dict.fromkeys([*self.packaged.names(), *(host_listdir(self.path) if stored(self.path) else [])]))

    def child(self, name: str) -> Node | None:
        path = self.path_of(name)
        found, packaged = stored(path), self.packaged and self.packaged.child(name)
        if isinstance(packaged, Directory) and (not found or stat.S_ISDIR(found.st_mode)):
            return VolumeDirectory(path, packaged)
        if not found:
            return packaged
        if packaged:
            warn_of_hidden(path)
        return VolumeDirectory(path, None) if stat.S_ISDIR(found.st_mode) else VolumeFile(path, found)

    def create_file(self, name: str, permissions: int) -> File:
        self.store()
        os.close(host_open_descriptor(self.path_of(name), os.O_WRONLY | os.O_CREAT))
        return VolumeFile(self.path_of(name))

    def create_directory(self, name: str, permissions: int) -> None:
        self.store()
        host_mkdir(self.path_of(name))

    def remove(self, name: str) -> None:
        (host_rmdir if isinstance(self.changeable(name), Directory) else host_unlink)(self.path_of(name))

    def move(self, name: str, target: Directory, new_name: str) -> None:
        assert isinstance(target, VolumeDirectory), "the caller has compared the devices"
        self.changeable(name)
        target.changeable(new_name)
        target.store()
        host_rename(self.path_of(name), target.path_of(new_name))

    def changeable(self, name: str) -> Node | None:
        node = self.child(name)
        if node and (not node.is_writable or (isinstance(node, VolumeDirectory) and node.packaged)):
            raise packaged_failure(self.path_of(name))
        return node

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
    """Runs in each sandbox, because a snapshot must not keep the preopened directories."""
    for descriptor, path in preopens.get_directories():
        with descriptor:
            if DescriptorFlags.MUTATE_DIRECTORY in descriptor.get_flags():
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
    disk.mounts.append(path)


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


def packaged_failure(path: object) -> OSError:
    return refused(failure(errno.EROFS, path, PACKAGED))


def warn_of_hidden(path: str) -> None:
    """The Volume has priority, so that a new release never hides data."""
    if path not in hidden:
        hidden.add(path)
        with contextlib.suppress(OSError):
            os.write(2, f"warning: both the Volume and the component have {path}; the program sees the copy in the Volume\n".encode())
