"""SQLite with files, several connections and its extensions."""

import contextlib
import os
import shutil
import sqlite3
import tempfile
from typing import Any

ROWS = "with recursive n(i) as (select 1 union all select i + 1 from n where i < {}) select printf('%0100d', i) from n"


@contextlib.contextmanager
def _directory() -> Any:
    """A temporary directory, and a function that connects to a database in it."""
    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as stack:

        def connect(name: str) -> Any:
            connection = sqlite3.connect(f"file:{directory}/{name}", uri=True, timeout=0, isolation_level=None)
            return stack.enter_context(contextlib.closing(connection))

        yield directory, connect


def _run(connection: Any, statement: str) -> Any:
    try:
        return connection.execute(statement).fetchall()
    except sqlite3.Error as error:
        return str(error)


def sqlite_features() -> Any:
    with _directory() as (_, connect):
        database = connect("a")
        database.create_function("twice", 1, lambda value: 2 * value)
        statements = [
            "select json_array(1, 2), '{\"a\": [3]}' ->> '$.a[0]', sqrt(16), twice(4)",
            "select date('2026-06-15 12:00', 'localtime'), '2000-01-01' < date('now', 'localtime')",
            "create virtual table pages using fts5(body)",
            "insert into pages values ('Grüße from the shoal'), ('nothing')",
            "select highlight(pages, 0, '[', ']') from pages where pages match 'sho*'",
            "create virtual table boxes using rtree(id, low, high)",
            f"select count(*) from ({ROWS.format(30000)} order by 1 desc limit 29999)",
        ]
        return [database.execute(statement).fetchall() for statement in statements]


def sqlite_locks() -> Any:
    results = []
    for mode in ("delete", "wal"):
        with _directory() as (directory, connect):
            writer, reader, other = connect("a"), connect("a"), connect("b")
            writer.executescript(f"pragma journal_mode = {mode}; create table t as select 1")
            steps = [
                (reader, "begin"),
                (reader, "select * from t"),
                (writer, "begin immediate"),
                (writer, "insert into t values (2)"),
                (other, "create table t (a)"),
                (reader, "insert into t values (3)"),
                (writer, "commit"),
                (reader, "select * from t"),
                (reader, "rollback"),
                (writer, "commit"),
                (connect("a?mode=ro"), "select * from t"),
            ]
            results += [[_run(*step) for step in steps], sorted(os.listdir(directory))]
    return results


def sqlite_recovery_and_vacuum() -> Any:
    """A copy of the files in the middle of a transaction is what a killed process leaves."""
    results = []
    for mode in ("delete", "wal"):
        with _directory() as (directory, connect):
            original = connect("a")
            original.executescript(f"pragma journal_mode = {mode}; pragma cache_size = 5; create table t (a)")
            original.executescript(f"insert into t {ROWS.format(3000)}; begin; update t set a = 'lost'")
            for name in os.listdir(directory):
                shutil.copy(f"{directory}/{name}", f"{directory}/copy-{name}")
            copy = connect("copy-a")
            checks = ["select count(distinct a) from t", "pragma integrity_check", "delete from t", "vacuum", "pragma page_count"]
            results += [copy.execute(check).fetchall() for check in checks]
    return results


def sqlite_file() -> Any:
    def read(name: str, **options: Any) -> Any:
        with contextlib.closing(sqlite3.connect(name, **options)) as connection:
            return connection.execute("select word from words").fetchall()

    return read("file:words.db?mode=ro", uri=True), read("words.db")
