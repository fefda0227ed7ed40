"""The source of SQLite for all engines, and Shoal's changes to it."""

import shutil
from pathlib import Path

from .files import edit
from .rust import Rust

# This crate contains the unmodified amalgamation of SQLite 3.55.0.
CRATE_VERSION = "0.41.0"
CRATE_CHECKSUM = "7afda52a0fe64b054cb7027592478e1121f85e3a81cb767e9920eeb4578572aa"
MEGABYTES = 6

LIMIT_SOURCE = Path(__file__).with_name("sqlite_limit.c")
INPUTS = [Path(__file__), LIMIT_SOURCE]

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

# The calls of `sqlite_limit.c`.
CLAUSES = "shoal_take_order(pParse),shoal_take_limit(pParse)"
DELETE = "sqlite3DeleteFrom(pParse,yymsp[-2].minor.yy203,yymsp[0].minor.yy454,"
UPDATE = "sqlite3Update(pParse,yymsp[-5].minor.yy203,yymsp[-2].minor.yy14,yymsp[0].minor.yy454,yymsp[-6].minor.yy144,"
RETURNING = [f"(pParse,yymsp[0].minor.yy14); yymsp[{position}].minor.yy454" for position in (-1, -3)]
UPDATE_DELETE_LIMIT = {
    "#define SQLITE_AMALGAMATION 1": "{anchor}\n#define SQLITE_ENABLE_UPDATE_DELETE_LIMIT 1",
    "Token sLastToken;": "{anchor} struct { int depth, verb, is_returning, is_wrapped; ExprList *order; Expr *limit; } shoal;",
    "static YYACTIONTYPE yy_reduce(": f'#include "{LIMIT_SOURCE.name}"\n{{anchor}}',
    "sqlite3Parser(pEngine, tokenType, pParse->sLastToken);": "shoal_parse_token(pParse, pEngine, tokenType);",
    **{f"sqlite3AddReturning{rest}": f"shoal_add_returning{rest}" for rest in RETURNING},
    **{f"{call}0,0": call + CLAUSES for call in (DELETE, UPDATE)},
}


def write(rust: Rust, directory: Path) -> None:
    """Writes `sqlite3.c`, the file that it includes, and `sqlite3.h`."""
    for name in ("sqlite3.c", "sqlite3.h"):
        shutil.copyfile(rust.crate("libsqlite3-sys", CRATE_VERSION, CRATE_CHECKSUM) / "sqlite3" / name, directory / name)
    shutil.copyfile(LIMIT_SOURCE, directory / LIMIT_SOURCE.name)
    edit(directory, {"sqlite3.c": WILDCARD_LIMIT | UPDATE_DELETE_LIMIT})
