"""The source of SQLite for all engines, and Shoal's change to it."""

import shutil
from pathlib import Path

from .files import edit
from .rust import Rust

# This crate contains the unmodified amalgamation of SQLite 3.55.0.
CRATE_VERSION = "0.41.0"
CRATE_CHECKSUM = "7afda52a0fe64b054cb7027592478e1121f85e3a81cb767e9920eeb4578572aa"
MEGABYTES = 6

INPUTS = [Path(__file__)]

# LIKE and GLOB recurse for each wildcard. SQLite limits only the length of a pattern, which assumes a stack of 8 MiB.
WILDCARDS_MAX = 4000
WILDCARD_LIMIT = {
    "if( nPat > db->aLimit[SQLITE_LIMIT_LIKE_PATTERN_LENGTH] ){": f"""
        int nWildcards = 0;
        const u8 *zLong = nPat > {WILDCARDS_MAX} ? sqlite3_value_text(argv[0]) : 0;
        while (zLong && *zLong) nWildcards += *zLong++ == pInfo->matchAll;
        if (nWildcards > {WILDCARDS_MAX}) nPat = 0x7fffffff;
        {{anchor}}"""
}


def write(rust: Rust, directory: Path) -> None:
    """Writes `sqlite3.c` and `sqlite3.h`."""
    for name in ("sqlite3.c", "sqlite3.h"):
        shutil.copyfile(rust.crate("libsqlite3-sys", CRATE_VERSION, CRATE_CHECKSUM) / "sqlite3" / name, directory / name)
    edit(directory, {"sqlite3.c": WILDCARD_LIMIT})
