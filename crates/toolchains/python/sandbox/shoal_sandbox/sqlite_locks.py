"""With `listen`, a statement that finds the database locked waits like a lock, so that the request with the transaction can end it.

SQLite's own busy handler cannot wait: it is called in the middle of a statement, where no other work may enter SQLite.
"""

import contextlib
import re
import sys
import time
import weakref
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from . import owners, threads, work
from .owners import Owner

# `_sqlite3`, from `adapt` on. It cannot be loaded before this module.
compiled: Any = None

# A cursor that is exhausted or collected releases its lock without a statement.
RETRY_SECONDS = 0.1

RETURNING = re.compile(r"\s*(insert|replace|update|delete)\b.*\breturning\b", re.IGNORECASE | re.DOTALL)

# The last owner that has used each connection.
users = weakref.WeakKeyDictionary[Any, Owner | None]()

# The owners of the cursors that may have unread rows, which keep a writer from committing.
readers = weakref.WeakKeyDictionary[Any, Owner | None]()

# Of all connections. Any of them may have released a lock.
call_count = 0


class Rows:
    """For `executemany`. Another attempt begins with the row that has failed."""

    def __init__(self, rows: Iterable[Any]) -> None:
        self.rest = iter(rows)
        self.last: tuple[Any, ...] = ()

    def __iter__(self) -> Iterator[Any]:
        yield from self.last
        for row in self.rest:
            self.last = (row,)
            yield row


def patiently(connection: Any, call: Callable[..., Any], *arguments: Any) -> Any:
    global call_count
    wait, deadline, has_begun = None, 0.0, connection.in_transaction
    while True:
        users[connection] = owners.current()
        try:
            result = call(*arguments)
        except compiled.OperationalError as error:
            # An extended code, such as that of an outdated snapshot, would come again.
            if getattr(error, "sqlite_errorname", None) != "SQLITE_BUSY":
                raise
            failure = error
        else:
            call_count += 1
            return result
        # Outside of `except`, where the error would become the context of the errors of other requests.
        if not wait:
            wait, deadline = work.Wait(lambda: holders(connection)), time.monotonic() + connection._busy_timeout_ms / 1000
        # The module has begun a transaction for this statement, but that has no lock.
        if not has_begun:
            users.pop(connection, None)
        try:
            if not wait_for_release(wait, deadline):
                raise failure
        finally:
            # Its traceback refers to this frame, and so to the connection.
            del failure


def wait_before_returning(connection: Any, sql: str) -> None:
    """Outside of a transaction, a change with `RETURNING` commits when its rows are fetched, and a fetch cannot be repeated."""
    if isinstance(sql, str) and RETURNING.match(sql) and not connection.in_transaction and holders(connection):
        cursor = compiled.Cursor(connection)
        patiently(connection, cursor.execute, "BEGIN EXCLUSIVE")
        cursor.execute("COMMIT").close()


def take_timeout(connection: Any) -> None:
    """Turns SQLite's busy handler off, which would try in vain for each 100 ms of the timeout."""
    cursor = compiled.Cursor(connection)
    [(connection._busy_timeout_ms,)] = cursor.execute("PRAGMA busy_timeout")
    cursor.execute("PRAGMA busy_timeout = 0").close()


def with_timeout_visible(connection: Any, call: Callable[..., Any], sql: str, *parameters: Any) -> Any:
    if not isinstance(sql, str) or "busy_timeout" not in sql.lower():
        return call(sql, *parameters)
    compiled.Cursor(connection).execute(f"PRAGMA busy_timeout = {connection._busy_timeout_ms}").close()
    try:
        return call(sql, *parameters)
    finally:
        take_timeout(connection)


def wait_for_release(wait: work.Wait, deadline: float) -> bool:
    """False if another attempt is useless."""
    loop, seen = threads.left_loop(), call_count
    if not loop or time.monotonic() >= deadline:
        return False
    buried = {other.owner for other in loop._work.waits} - {None}
    if (found := wait.holders()) and all(holder and holder.heir() in buried for holder in found):
        return False
    threads.run_until(loop, wait, lambda: call_count != seen, min(deadline, time.monotonic() + RETRY_SECONDS))
    return True


def holders(waiter: object) -> list[Owner | None]:
    return in_transactions(waiter) or [owner for cursor, owner in readers.items() if cursor.connection is not waiter]


def in_transactions(excluded: object = None) -> list[Owner | None]:
    found = []
    for connection, owner in users.items():
        # The connection may be closed.
        with contextlib.suppress(compiled.ProgrammingError):
            if connection is not excluded and connection.in_transaction:
                found.append(owner)
    return found


def adapt(api: Any) -> None:
    """Replaces the classes of `sqlite3`, so that those which a program derives from them wait too."""
    global compiled
    compiled = sys.modules["_sqlite3"]
    work.in_transactions = in_transactions
    api.Cursor = cursor_class()
    api.Connection = connection_class(api.Cursor)
    for replacement in (api.Connection, api.Cursor):
        replacement.__module__, replacement.__qualname__ = "sqlite3", replacement.__name__


def cursor_class() -> type:
    class Cursor(compiled.Cursor):  # type: ignore[misc]
        def execute(self, sql: str, parameters: Any = (), /) -> Any:
            wait_before_returning(self.connection, sql)
            patiently(self.connection, with_timeout_visible, self.connection, super().execute, sql, parameters)
            if self.description:
                readers[self] = owners.current()
            return self

        def executemany(self, sql: str, parameters: Iterable[Any], /) -> Any:
            return patiently(self.connection, super().executemany, sql, Rows(parameters))

        def executescript(self, script: str, /) -> Any:
            """It cannot wait, because a part of it may have run."""
            users[self.connection] = owners.current()
            return with_timeout_visible(self.connection, super().executescript, script)

        def close(self) -> None:
            super().close()
            readers.pop(self, None)

    return Cursor


def connection_class(cursor_type: type) -> type:
    class Connection(compiled.Connection):  # type: ignore[misc]
        def __init__(self, *arguments: Any, **options: Any) -> None:
            super().__init__(*arguments, **options)
            take_timeout(self)

        def cursor(self, factory: Any = cursor_type) -> Any:
            return super().cursor(factory)

        def execute(self, sql: str, parameters: Any = (), /) -> Any:
            return super().cursor(cursor_type).execute(sql, parameters)

        def executemany(self, sql: str, parameters: Iterable[Any], /) -> Any:
            return super().cursor(cursor_type).executemany(sql, parameters)

        def executescript(self, script: str, /) -> Any:
            return super().cursor(cursor_type).executescript(script)

        def commit(self) -> None:
            patiently(self, super().commit)

        def rollback(self) -> None:
            patiently(self, super().rollback)

        def close(self) -> None:
            global call_count
            super().close()
            call_count += 1

        def __exit__(self, kind: Any, *rest: Any) -> Any:
            try:
                if kind is None:
                    patiently(self, super().commit)
                    return False
            except BaseException as failure:
                super().__exit__(type(failure), failure, None)
                raise
            return patiently(self, super().__exit__, kind, *rest)

    return Connection
