"""Warns about a project that is written for another version of Python than that of the engine."""

import operator
import os
import re
from collections.abc import Iterator
from pathlib import Path

import poetry
import requirements
from encoding import text_of
from usage import Package

ENGINE = (3, 14)
ENGINE_NAME = "Python 3.14"

# Files that select a version, and where it is in them.
SELECTIONS = {
    ".python-version": r"^(?:c?python[-@]?)?(\d+\.\d+)",
    "runtime.txt": r"^python-(\d+\.\d+)",
    ".tool-versions": r"^python\s+(\d+\.\d+)",
    "Pipfile": r"^python_(?:full_)?version\s*=\s*[\"'](\d+\.\d+)",
    "Dockerfile": r"^FROM\s+(?:\S+\s+)?(?:\S+/)?python:(\d+\.\d+)",
}

# The first release that supports the engine's Python. Older releases install, and then fail with errors that do not name the cause.
OLDEST_SUPPORTED = {"django": (5, 2), "sqlalchemy": (2, 0, 41)}

ORDERINGS = {"<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}


def project_warnings(project: Path, entry_directory: Path) -> list[str]:
    directories = [project / path for path in (entry_directory, *entry_directory.parents)]
    for directory in [*directories, *filter(None, [requirements.workspace_of(project)])]:
        for file, constraint in constraints_in(directory):
            if not allows_engine(constraint):
                advice = f"test it with {ENGINE_NAME} and update the file, or run it behind an `upstream`"
                return [f"warning: {os.path.relpath(file)} asks for Python {constraint}, but the program runs on {ENGINE_NAME}; {advice}"]
    return []


def package_warnings(installed: dict[str, Package]) -> list[str]:
    return [
        f"warning: {name} {installed[name]['version']} does not support {ENGINE_NAME}; upgrade it to {'.'.join(map(str, oldest))} or later"
        for name, oldest in OLDEST_SUPPORTED.items()
        if name in installed and numbers_of(installed[name]["version"]) < oldest
    ]


def constraints_in(directory: Path) -> Iterator[tuple[Path, str]]:
    for name, pattern in SELECTIONS.items():
        file = directory / name
        if file.is_file() and (versions := re.findall(pattern, text_of(file), re.MULTILINE)):
            yield file, " || ".join(dict.fromkeys(versions))
    if (file := directory / "pyproject.toml").is_file():
        description = requirements.read_toml(file)
        of_poetry = description.get("tool", {}).get("poetry", {}).get("dependencies", {}).get("python")
        for constraint in (description.get("project", {}).get("requires-python"), of_poetry):
            if isinstance(constraint, str):
                yield file, constraint


def allows_engine(constraint: str) -> bool:
    """For the notations of both pip and Poetry."""
    return any(all(holds(*comparison) for comparison in poetry.comparisons(choice)) for choice in re.split(r"\|+", constraint))


def holds(comparison: str, version: str) -> bool:
    """Any patch release of the engine's Python may satisfy the comparison."""
    numbers = numbers_of(version)
    if comparison in ("==", "!="):
        is_same = numbers[:2] == ENGINE[: len(numbers)]
        return is_same if comparison == "==" else not is_same or len(numbers) > 2
    if comparison == "~=":
        return holds(">=", version) and numbers[:-1][:2] == ENGINE[: len(numbers) - 1]
    patch = 999 if comparison.startswith(">") else 0
    return bool(ORDERINGS[comparison]((*ENGINE, patch), (*numbers, 0, 0)[:3])) if comparison in ORDERINGS else True


def numbers_of(version: str) -> tuple[int, ...]:
    return tuple(map(int, re.findall(r"(?:^|\.)(\d+)", version)))
