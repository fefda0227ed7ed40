"""PostgreSQL and Redis, by name and with verified TLS."""

import asyncio
import functools
import os
import ssl
from typing import Any

POSTGRES = f"postgresql+pg8000://shoal:secret@localhost:{os.environ['POSTGRES_PORT']}/postgres"
REDIS = f"rediss://:secret@localhost:{os.environ['REDIS_PORT']}"
AUTHORITY = os.environ["AUTHORITY"]


@functools.cache
def _engine() -> Any:
    import sqlalchemy

    return sqlalchemy.create_engine(POSTGRES, pool_size=1, connect_args={"ssl_context": ssl.create_default_context(cadata=AUTHORITY)})


def transactions() -> Any:
    with _engine().connect() as connection:
        run = connection.exec_driver_sql
        run("CREATE TEMPORARY TABLE IF NOT EXISTS notes (text text)")
        run("DELETE FROM notes")
        run("INSERT INTO notes VALUES (%s)", ("ä" * 200_000,))
        connection.commit()
        run("DELETE FROM notes")
        connection.rollback()
        return run("SELECT length(text), md5(text), (SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()) FROM notes").all()


def kept_connections() -> Any:
    def process() -> Any:
        with _engine().connect() as connection:
            return connection.exec_driver_sql("SELECT pg_backend_pid()").scalar()

    return process() == process()


def unknown_authority() -> Any:
    import sqlalchemy

    try:
        return sqlalchemy.create_engine(POSTGRES, connect_args={"ssl_context": ssl.create_default_context()}).connect()
    except ssl.SSLCertVerificationError as error:
        return error.reason


def with_redis() -> Any:
    import redis
    import redis.asyncio

    async def read() -> Any:
        async with redis.asyncio.from_url(REDIS, ssl_ca_data=AUTHORITY) as client:
            return [len(value) for value in await asyncio.gather(client.get("text"), client.get("text"))]

    with redis.from_url(REDIS, ssl_ca_data=AUTHORITY) as client:
        return client.pipeline().set("text", "x" * 300_000).strlen("text").execute(), len(client.get("text")), asyncio.run(read())
