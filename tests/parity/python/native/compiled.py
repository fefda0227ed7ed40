"""Packages that are compiled from their sources. A Job runs the named probes, or all; an App runs slow queries and decodes images."""

import os
import sys
from collections.abc import Callable, Iterable
from typing import Any

import psycopg

from . import documents, formats, frameworks, postgres

kept = psycopg.connect() if os.environ.get("KEEPS_CONNECTION") else None


def app(environ: dict[str, Any], start_response: Callable[..., object]) -> Iterable[bytes]:
    if environ["PATH_INFO"] == "/image":
        formats.decode_square(int(environ["QUERY_STRING"]))
    else:
        with psycopg.connect() as connection:
            connection.execute("SELECT pg_sleep(%s)", [float(environ["QUERY_STRING"] or 0)])
    start_response("200 OK", [])
    return [b"done"]


def main() -> None:
    modules = (postgres, frameworks, formats, documents)
    probes = {name: probe for module in modules for name, probe in vars(module).items() if name.startswith("probe_")}
    if sys.argv[1:2] == ["verify"]:
        print(f"=> verified {formats.verify(sys.argv[2])}")
    elif sys.argv[1:2] == ["hash"]:
        print(f"=> {formats.hash_password()}")
    elif sys.argv[1:2] == ["denied"]:
        postgres.print_denials()
    else:
        for name in sys.argv[1:] or probes:
            print(f"=> {name} {probes[name]()!a}")


if __name__ == "__main__":
    main()
