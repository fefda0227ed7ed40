"""Packages whose native code comes from another distribution than the one that the project names."""

import re
from typing import TypeVar

import requirements

Value = TypeVar("Value")

# It has no wheel, and its metadata needs the libpq of this machine. `psycopg` alone decides on its version.
NOT_RESOLVED = ["psycopg-c"]

NOTES = {
    "argon2-cffi-bindings": "argon2-cffi-bindings is substituted: its Argon2 code is compiled without cffi, and gives the same hashes",
    "psycopg-c": "psycopg is substituted: every variant runs as psycopg[c], with a libpq that is compiled for WebAssembly",
    "psycopg2": "psycopg2 is substituted: both psycopg2 and psycopg2-binary run with a libpq that is compiled for WebAssembly",
}


def installable(lines: list[str]) -> list[str]:
    """The Python files of both PostgreSQL drivers come from their binary distributions, which install without a compiler."""
    versions = {name: version for name, version, _ in requirements.PINNED.findall("\n".join(lines))}
    added = [
        f"{name}-binary=={versions[name]}" for name in ("psycopg", "psycopg2") if name in versions and f"{name}-binary" not in versions
    ]
    return [*(line for line in lines if not line.startswith("psycopg2==")), *added]


def renamed(items: dict[str, Value]) -> dict[str, Value]:
    """The keys are paths or modules. psycopg-binary is psycopg-c under another name, which is compiled into its modules."""
    return {re.sub(r"^psycopg_binary(?=/|\.(pq|_psycopg)$)", "psycopg_c", name): value for name, value in items.items()}
