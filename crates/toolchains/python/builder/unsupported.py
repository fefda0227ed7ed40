"""Packages that install, but are known not to work in a sandbox."""

from collections.abc import Container

UPSTREAM = "run the program behind an `upstream`"
GREENLETS = f"needs greenlets, which a sandbox does not have; use asyncio, or {UPSTREAM}"
PROCESSES = f"needs child processes, which a sandbox does not have; {UPSTREAM}"

PROBLEMS = {
    "psycopg_pool": "starts threads in `ConnectionPool`, which a sandbox does not have; use `AsyncConnectionPool`, or no pool",
    "gevent": GREENLETS,
    "eventlet": GREENLETS,
    "playwright": PROCESSES,
    "prisma": PROCESSES,
    "sentry_sdk": f"sends events from a thread, which a sandbox does not have, so they are lost; use `shoal logs`, or {UPSTREAM}",
}


def warnings(files: Container[str]) -> list[str]:
    """`files` has the paths of the installed modules in the sandbox."""
    return [f"warning: {name} {problem}" for name, problem in PROBLEMS.items() if f"/packages/{name}/__init__.py" in files]
