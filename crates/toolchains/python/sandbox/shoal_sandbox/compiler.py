"""The engine without a program compiles sources for the builder, whose own Python may have another bytecode."""

import ast
import json
import marshal
import warnings
from collections.abc import Iterator
from typing import Any

from .files.tree import host_open

DIRECTORY = "/modules"


def required_imports(module: ast.Module) -> Iterator[list[Any]]:
    """Those that run whenever the module does: its name, how many packages up that starts, what is taken from it, and the line."""
    for statement in module.body:
        if isinstance(statement, ast.Import):
            yield from ([alias.name, 0, [], statement.lineno] for alias in statement.names)
        elif isinstance(statement, ast.ImportFrom):
            yield [statement.module or "", statement.level, [alias.name for alias in statement.names], statement.lineno]


def compile_all() -> None:
    """Both files have, for each module, a line of JSON that ends with a length, and that many bytes."""
    warnings.simplefilter("ignore")
    with host_open(f"{DIRECTORY}/sources", "rb") as sources, host_open(f"{DIRECTORY}/results", "wb") as results:
        while line := sources.readline():
            path, length = json.loads(line)
            try:
                tree = ast.parse(sources.read(length), path)
                code = marshal.dumps(compile(tree, path, "exec", dont_inherit=True))
                facts: dict[str, Any] = {"imports": list(required_imports(tree))}
            except (SyntaxError, ValueError, RecursionError) as failure:
                code, facts = b"", {"imports": [], "error": [getattr(failure, "lineno", 1), getattr(failure, "msg", str(failure))]}
            results.write(json.dumps([facts, len(code)]).encode() + b"\n" + code)
