"""SQLite for the engine. `sqlite.c` adapts it to the sandbox, and engine/src/sqlite/ binds it."""

from pathlib import Path

from recipes.workshop import Rust, Zig, sqlite_source
from recipes.workshop import zig as compiler

MEGABYTES = sqlite_source.MEGABYTES

SOURCE = Path(__file__).with_name("sqlite.c")

# The extensions that both Node.js and better-sqlite3 have.
FEATURES = "COLUMN_METADATA DBSTAT_VTAB FTS3 FTS3_PARENTHESIS FTS4 FTS5 GEOPOLY MATH_FUNCTIONS PERCENTILE RTREE"
OPTIONS = [
    *(f"-DSQLITE_ENABLE_{name}" for name in FEATURES.split()),
    "-DSQLITE_SOUNDEX",
    "-DSQLITE_DEFAULT_MEMSTATUS=0",
    "-DSQLITE_OMIT_DEPRECATED",
    "-DSQLITE_OMIT_SHARED_CACHE",
    # A sandbox has one thread, and can neither map files nor load libraries.
    "-DSQLITE_THREADSAFE=0",
    "-DSQLITE_MAX_MMAP_SIZE=0",
    "-DSQLITE_OMIT_LOAD_EXTENSION",
    # Writes reach a Volume in order, and the node holds back responses until they are stored.
    "-DSQLITE_NO_SYNC",
    "-DSQLITE_DISABLE_DIRSYNC",
    # Temporary files would be in memory too, but slower.
    "-DSQLITE_TEMP_STORE=3",
    "-DSQLITE_EXTRA_INIT=shoal_sqlite_init",
    "-DHAVE_LOCALTIME_R",
    "-DHAVE_MREMAP=0",
    "-DUSE_PREAD",
    "-DNDEBUG",
    "-D_WASI_EMULATED_MMAN",
    "-Os",
]


def build(rust: Rust, zig: Zig) -> Path:
    """Returns the object file. Its path changes with its inputs, so cargo links again."""

    def fill(result: Path) -> None:
        sqlite_source.write(rust, result)
        (result / SOURCE.name).write_bytes(SOURCE.read_bytes())
        rust.shop.run(zig.cc, *OPTIONS, "-c", SOURCE.name, "-o", "sqlite.o", directory=result)

    return rust.shop.directory("javascript-sqlite", [*sqlite_source.INPUTS, *compiler.INPUTS, *OPTIONS, SOURCE], fill) / "sqlite.o"
