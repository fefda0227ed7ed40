"""The PostgreSQL drivers. The variables of libpq, such as PGHOST, name the database."""

import asyncio
import contextlib
import datetime
import decimal
import functools
import io
import os
import select
import ssl
import tempfile
import uuid
from collections.abc import Callable
from pathlib import Path
from typing import Any

import asyncpg
import psycopg
import psycopg2
import psycopg2.extras

DRIVERS: tuple[Any, ...] = (psycopg, psycopg2)
VALUES = [
    2**62,
    -1.5,
    decimal.Decimal("1.10"),
    "Größe",
    True,
    None,
    [1, 2],
    datetime.datetime(2040, 4, 1, 1, 2, 3),
    datetime.timedelta(400),
]


@functools.cache
def file_with(text: str) -> str:
    with tempfile.NamedTemporaryFile("w", delete=False) as file:
        file.write(text)
    return file.name


def verified(**options: str) -> dict[str, Any]:
    return {"host": "localhost", "sslmode": "verify-full", "sslrootcert": file_with(os.environ["AUTHORITY"]), **options}


def first_row(driver: Any, query: str, values: Any = None, **options: Any) -> Any:
    with contextlib.closing(driver.connect(**options)) as connection, connection.cursor() as cursor:
        cursor.execute(query, values)
        return cursor.fetchone()


def failure_of(action: Callable[[], object], expected: str) -> tuple[str, str]:
    try:
        action()
    except Exception as error:
        assert expected in str(error), error
        return type(error).__name__, expected
    raise AssertionError(f"no error with {expected!r}")


def probe_values() -> Any:
    query = f"SELECT {', '.join(['%s'] * len(VALUES))}, md5(%s), length(repeat('ä', 500000) || %s)"
    return [first_row(driver, query, [*VALUES, "ä" * 500_000, ""], sslmode="disable") for driver in DRIVERS]


def probe_verified_tls_with_channel_binding() -> Any:
    query = "SELECT ssl, length(repeat('x', 300000)) FROM pg_stat_ssl WHERE pid = pg_backend_pid()"
    return [first_row(driver, query, **verified(channel_binding="require", require_auth="scram-sha-256")) for driver in DRIVERS]


def probe_refused_connections() -> Any:
    cases = [
        (verified(password="wrong"), "password authentication failed"),
        (verified(host="127.0.0.1"), "does not match host name"),
        (verified(sslrootcert="system"), "certificate verify failed"),
        (verified(sslrootcert="/tmp/missing.crt"), "does not exist"),
        ({"host": "127.0.0.1", "port": "1"}, "Connection refused"),
    ]
    return [failure_of(functools.partial(driver.connect, **options), expected) for driver in DRIVERS for options, expected in cases]


def probe_password_file() -> Any:
    password = os.environ.pop("PGPASSWORD")
    try:
        return [first_row(driver, "SELECT current_user", passfile=file_with(f"*:*:*:*:{password}\n")) for driver in DRIVERS]
    finally:
        os.environ["PGPASSWORD"] = password


def probe_copy() -> Any:
    rows = "".join(f"{at}\tnote {at}\n" for at in range(50_000))
    with psycopg.connect(**verified()) as connection, connection.cursor() as cursor:
        cursor.execute("CREATE TEMPORARY TABLE notes (id int, note text)")
        with cursor.copy("COPY notes FROM STDIN") as copy:
            copy.write(rows)
        with cursor.copy("COPY notes TO STDOUT") as copy:
            same = b"".join(copy).decode() == rows
    with contextlib.closing(psycopg2.connect(**verified())) as old, old.cursor() as old_cursor:
        old_cursor.execute("CREATE TEMPORARY TABLE notes (id int, note text)")
        old_cursor.copy_from(io.StringIO(rows), "notes")
        old_cursor.copy_to(copied := io.StringIO(), "notes")
    return same, copied.getvalue() == rows


def probe_many_connections() -> Any:
    """Their descriptors are beyond the limit of `select`."""
    return [first_row(driver, "SELECT 1", sslmode="disable") for driver in DRIVERS for _ in range(15)]


def probe_every_attribute_of_psycopg2() -> Any:
    """Its getters, setters and methods omit parameters that CPython passes."""
    with contextlib.closing(psycopg2.connect()) as connection, connection.cursor() as cursor:
        connection.autocommit = True
        connection.readonly = False
        cursor.execute("SELECT 1 AS one")
        owners = [connection, connection.info, cursor, cursor.description[0], psycopg2.Error().diag, psycopg2.Binary(b"a")]
        count = sum(hasattr(owner, name) for owner in owners for name in dir(owner) if not name.startswith("_"))
        return count, connection.get_transaction_status(), connection.isexecuting(), cursor.fetchall(), psycopg2.Binary(b"a").getquoted()


def probe_large_objects_and_notifications() -> Any:
    with contextlib.closing(psycopg2.connect()) as connection, connection.cursor() as cursor:
        copy = Path(file_with("old"))
        connection.lobject(0, "w", 0, file_with("large" * 10_000)).export(str(copy))
        connection.rollback()
        connection.autocommit = True
        cursor.execute("LISTEN orders")
        with psycopg.connect(autocommit=True) as sender:
            sender.execute("NOTIFY orders, 'new'")
        select.select([connection], [], [])
        connection.poll()
        return len(copy.read_text()), connection.notifies[0].payload


def probe_cancellation() -> Any:
    async def run() -> Any:
        async with await psycopg.AsyncConnection.connect(autocommit=True, **verified()) as connection:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(connection.execute("SELECT pg_sleep(600)"), 0.1)
            return await (await connection.execute("SELECT 'usable'")).fetchone()

    with contextlib.closing(psycopg2.connect(async_=True)) as connection:
        psycopg2.extras.wait_select(connection)
        (cursor := connection.cursor()).execute("SELECT pg_sleep(600)")
        while not first_row(psycopg, "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'")[0]:
            pass
        connection.cancel()
        cancelled = failure_of(lambda: psycopg2.extras.wait_select(cursor.connection), "canceling statement")
    return cancelled, asyncio.run(run())


def probe_asyncpg() -> Any:
    async def run() -> Any:
        async with asyncpg.create_pool(
            host="localhost", ssl=ssl.create_default_context(cadata=os.environ["AUTHORITY"]), min_size=2
        ) as pool:
            query = "SELECT $1::bigint AS big, $2::uuid, $3::numeric, $4::timestamp"
            rows = await asyncio.gather(*(pool.fetchrow(query, 2**62 + at, uuid.UUID(int=at), VALUES[2], VALUES[7]) for at in range(3)))
            return [(row["big"], list(row.keys()), *map(str, row.values())) for row in rows]

    return asyncio.run(run())


def print_denials() -> None:
    for driver in DRIVERS:
        for host in ("127.0.0.1", "localhost"):
            print("=>", failure_of(functools.partial(driver.connect, host=host, port=2), "`egress.allow`"))
        # An empty host selects the default Unix socket.
        for host in ("", "/run/postgresql"):
            failure_of(functools.partial(driver.connect, host=host), "a sandbox has no Unix sockets")
