"""File operations whose results must not depend on the directory."""

import errno
import fcntl
import os
import shutil
import sqlite3
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path


def outcome(work: Callable[..., object], *arguments: object) -> object:
    try:
        return work(*arguments)
    except OSError as error:
        return errno.errorcode[error.errno or 0]
    except sqlite3.Error as error:
        return str(error)


def results(parent: Path) -> list[object]:
    with tempfile.TemporaryDirectory(dir=parent) as directory:
        os.chdir(directory)
        found = [(probe.__name__, result) for probe in (contents, descriptors, names, failures, locks) for result in probe()]
        os.chdir("/app")
    return [*found, os.listdir(parent)]


def contents() -> Iterator[object]:
    file = Path("grüße.txt")
    file.write_text("first\n")
    with file.open("a") as appending, file.open("r+") as changing:
        appending.write("second\n")
        appending.flush()
        yield changing.readline()
        changing.seek(0)
        changing.write("F")
    yield file.read_text()
    large = bytes(range(256)) * 9000
    Path("large").write_bytes(large)
    os.utime("large", (0, 1000))
    yield shutil.copy2("large", "copy"), Path("copy").read_bytes() == large, os.stat("copy").st_mtime_ns
    for name in ("large", "copy"):
        os.truncate(name, 3)
    os.truncate("large", 5)
    yield Path("large").read_bytes()
    os.utime(file, (1e9, 1e9 + 0.5))
    os.chmod(file, 0o640)
    os.chown(file, -1, -1)
    yield file.stat().st_mtime, file.stat().st_size, file.stat().st_uid, os.access(file, os.R_OK | os.W_OK)


def descriptors() -> Iterator[object]:
    first = os.open("sparse", os.O_RDWR | os.O_CREAT | os.O_EXCL)
    second = os.dup(first)
    yield os.pwrite(first, b"end", 5000), os.write(first, b"ab"), os.lseek(second, 0, os.SEEK_CUR), os.lseek(first, -4, os.SEEK_END)
    yield os.path.samestat(os.fstat(first), os.stat("sparse")), os.path.samefile("sparse", "large")
    os.close(first)
    os.unlink("sparse")
    os.fsync(second)
    yield os.read(second, 10), os.read(second, 10), os.write(second, b"!"), os.fstat(second).st_size
    os.close(second)
    directory = os.open(".", os.O_RDONLY | os.O_DIRECTORY)
    os.fsync(directory)
    yield outcome(lambda: os.read(directory, 1))
    os.close(directory)
    with tempfile.NamedTemporaryFile(dir=".") as named, tempfile.TemporaryFile(dir=".") as anonymous:
        yield [(file.write(b"abc"), file.seek(1), file.read()) for file in (named, anonymous)]
    # More than the adapter for WASI 0.1 could keep open.
    for file in [open("large", "rb") for _ in range(200)]:  # noqa: SIM115
        file.close()


def names() -> Iterator[object]:
    os.makedirs("a/b/c")
    Path("a/b/../one").write_text("1")
    Path("a/two").write_text("2")
    os.replace("a/one", "a/two")
    os.rename("a/b", "a/moved")
    shutil.copytree("a", "twin")
    yield sorted((path, sorted(directories), sorted(files)) for path, directories, files in os.walk("twin"))
    yield sorted((entry.name, entry.is_dir(), entry.inode() == os.stat(entry).st_ino) for entry in os.scandir("a"))
    yield Path("twin/two").read_text(), sorted(map(str, Path().glob("*/t*")))
    shutil.rmtree("twin")
    yield sorted(os.listdir())


def failures() -> Iterator[object]:
    attempts: list[Callable[[], object]] = [
        Path("missing").read_text,
        Path("missing/file").touch,
        Path("large/file").touch,
        Path("a").read_text,
        Path("a").mkdir,
        Path("a").rmdir,
        Path("a").unlink,
        Path("large").rmdir,
        lambda: Path("large").touch(exist_ok=False),
        lambda: os.listdir("large"),
        lambda: os.rename("a", "a/moved/inner"),
        lambda: os.rename("a/moved", "a"),
        lambda: os.rename("large", "a"),
        lambda: os.rename("a", "large"),
        lambda: os.rename("missing", "other"),
        lambda: os.symlink("large", "link"),
        lambda: os.write(os.open("large", os.O_RDONLY), b"x"),
    ]
    yield from map(outcome, attempts)


def locks() -> Iterator[object]:
    with open("large") as first, open("large") as second, open("copy") as other:
        attempts = [(first, fcntl.LOCK_SH), (second, fcntl.LOCK_SH), (second, fcntl.LOCK_EX), (other, fcntl.LOCK_EX)]
        found = [outcome(fcntl.flock, file, operation | fcntl.LOCK_NB) for file, operation in attempts]
        assert found == [None, None, "EAGAIN", None], found
        first.close()
        fcntl.flock(second, fcntl.LOCK_EX)
        yield outcome(fcntl.lockf, other, fcntl.LOCK_SH)
