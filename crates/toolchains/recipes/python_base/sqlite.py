"""SQLite with its Unix backend. The SQLite in componentize-py lacks WAL, FTS5 and local time, and cannot see the files of a sandbox."""

from pathlib import Path

from ..workshop import Rust, Workshop, Zig, sqlite_source
from ..workshop import zig as compiler
from .libraries import C_FLAGS

MEGABYTES = sqlite_source.MEGABYTES

PLATFORM = Path(__file__).with_name("include") / "sqlite_platform.h"

# The extensions that programs expect from the SQLite of a Linux distribution.
FEATURES = "COLUMN_METADATA DBSTAT_VTAB FTS3 FTS3_PARENTHESIS FTS4 FTS5 MATH_FUNCTIONS RTREE"
OPTIONS = [
    *(f"-DSQLITE_ENABLE_{name}" for name in FEATURES.split()),
    "-DSQLITE_SOUNDEX",
    "-DSQLITE_SECURE_DELETE",
    "-DSQLITE_USE_URI",
    "-DSQLITE_MAX_VARIABLE_NUMBER=250000",
    # A sandbox has one thread, and can neither map files nor load libraries.
    "-DSQLITE_MUTEX_NOOP",
    "-DSQLITE_MAX_WORKER_THREADS=0",
    "-DSQLITE_MAX_MMAP_SIZE=0",
    "-DSQLITE_OMIT_LOAD_EXTENSION",
    "-DSQLITE_DISABLE_DIRSYNC",
    # Temporary files would be in memory too, but slower.
    "-DSQLITE_TEMP_STORE=3",
    "-DSQLITE_EXTRA_INIT=shoal_sqlite_init",
    "-DHAVE_LOCALTIME_R",
    "-DHAVE_MREMAP=0",
    "-DUSE_PREAD",
]

# The calls of the C library that `sqlite_files.c` replaces.
WRAPPED = "access close fchmod fcntl fstat fsync ftruncate getcwd lstat mmap munmap open pread pwrite stat unlink".split()


def build(shop: Workshop) -> Path:
    """Returns a directory with `sqlite3.h` and `sqlite3.o`."""

    def fill(result: Path) -> None:
        sqlite_source.write(Rust(shop), result)
        flags = [*C_FLAGS, *OPTIONS, "-Os", f"-include{PLATFORM}"]
        shop.run(Zig(shop).cc, *flags, "-c", "sqlite3.c", "-o", "sqlite3.o", directory=result)

    return shop.directory("sqlite", [*sqlite_source.INPUTS, *compiler.INPUTS, *C_FLAGS, *OPTIONS, PLATFORM], fill)
