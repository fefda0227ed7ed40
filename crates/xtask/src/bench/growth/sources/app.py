"""Answers `/OPERATION?n=N`. It keeps its files in `data`, which is in a Volume on Shoal."""

import json
import sqlite3
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from decimal import Decimal
from pathlib import Path
from wsgiref.types import StartResponse, WSGIEnvironment

DATA = Path("data")
ROWS_PER_MEGABYTE = 1000
LOOKUPS = 2000


def connect(name: str) -> closing[sqlite3.Connection]:
    DATA.mkdir(exist_ok=True)
    database = sqlite3.connect(DATA / f"{name}.db", isolation_level=None)
    database.execute("CREATE TABLE IF NOT EXISTS notes (id INTEGER PRIMARY KEY, text)")
    return closing(database)


def scan(megabytes: int, order: str) -> Iterator[str]:
    with connect(str(megabytes)) as database:
        query = f"SELECT id FROM notes WHERE id % 1000 = 0 ORDER BY id {order}"
        yield str(database.execute(query).fetchall())


def fill(megabytes: int) -> Iterator[str]:
    """Creates the database if it is missing, and reads it once."""
    with connect(str(megabytes)) as database:
        database.execute(
            "WITH RECURSIVE ids(id) AS (SELECT 1 UNION ALL SELECT id + 1 FROM ids LIMIT ?) "
            "INSERT OR IGNORE INTO notes SELECT id, printf('%01000d', id) FROM ids",
            [megabytes * ROWS_PER_MEGABYTE],
        )
    return scan(megabytes, "ASC")


def lookups(megabytes: int) -> Iterator[str]:
    ids = [at * 7919 % (megabytes * ROWS_PER_MEGABYTE) + 1 for at in range(LOOKUPS)]
    with connect(str(megabytes)) as database:
        query = "SELECT text FROM notes WHERE id = ?"
        yield str(sum(int(database.execute(query, [at]).fetchone()[0]) for at in ids))


def commits(count: int) -> Iterator[str]:
    with connect("commits") as database:
        database.execute("DELETE FROM notes")
        for at in range(count):
            database.execute("INSERT INTO notes VALUES (?, 'a note')", [at])
        yield str(database.execute("SELECT sum(id) FROM notes").fetchone())


def read_files(count: int) -> Iterator[str]:
    yield str(sum(int((DATA / f"{at}.txt").read_text()) for at in range(count)))


def write_files(count: int) -> Iterator[str]:
    """Also reads them once."""
    DATA.mkdir(exist_ok=True)
    for at in range(count):
        (DATA / f"{at}.txt").write_text(f"{at:1000}")
    return read_files(count)


def orders(count: int) -> Iterator[str]:
    found = [{"id": at, "name": f"customer {at}", "tags": ["a"]} for at in range(count)]
    yield json.dumps(json.loads(json.dumps(found)))


def prices(count: int) -> Iterator[str]:
    tax, cent = Decimal("1.19"), Decimal("0.01")
    yield str(sum((Decimal(f"{at}.99") * tax).quantize(cent) for at in range(count)))


OPERATIONS: dict[str, Callable[[int], Iterable[str]]] = {
    "/fill": fill,
    "/scan-up": lambda megabytes: scan(megabytes, "ASC"),
    "/scan-down": lambda megabytes: scan(megabytes, "DESC"),
    "/lookups": lookups,
    "/commits": commits,
    "/write-files": write_files,
    "/read-files": read_files,
    "/rows": lambda count: (f"{at},customer {at},open\n" for at in range(count)),
    "/json": orders,
    "/decimals": prices,
}


def app(environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
    operation = OPERATIONS.get(environ["PATH_INFO"])
    start_response("200 OK" if operation else "404 Not Found", [])
    if not operation:
        return []
    return map(str.encode, operation(int(environ["QUERY_STRING"].removeprefix("n="))))
