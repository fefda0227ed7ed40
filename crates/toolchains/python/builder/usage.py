"""Finds the installed packages that a program cannot reach. A list from `pip freeze` has many, and compiling one takes minutes.

Modules are also imported by computed names, so every word of the project, and every dotted name in a string of a package, counts as a use.
"""

import importlib.metadata
import re
from pathlib import Path
from typing import TypedDict

WORD = re.compile(rb"\w+")
MODULE_NAMES = re.compile(rb"""(?:from\s+|import\s+(?:[\w. ]+,\s*)*)\w+|["']\w+(?=["'.:])""")

# Files of a project that can name a module. Lists of packages name all of them.
SOURCE = re.compile(r"(?!(.*/)?(setup\.(py|cfg)|pyproject\.toml)$).*\.(py|ini|cfg|conf|json|toml|ya?ml)")

# An optional requirement counts only if the sources name it.
OF_EXTRA = re.compile(r";.*\bextra\b")

COMMANDS = ("console_scripts", "gui_scripts")


class Package(TypedDict):
    version: str
    # Its top-level modules, and the groups of entry points through which other packages find it.
    names: list[str]
    # The installed packages that it requires, or that its sources name.
    uses: list[str]


def normalized(name: str) -> str:
    return re.sub("[-_.]+", "-", name).lower()


def describe(directory: Path) -> dict[str, Package]:
    """The packages that are installed in `directory`, by their normalized names."""
    found = {normalized(package.name): package for package in importlib.metadata.distributions(path=[str(directory)])}
    code = {name: [file for file in package.files or [] if file.suffix in (".py", ".so")] for name, package in found.items()}
    names = {name: names_of(package, code[name]) for name, package in found.items()}
    described: dict[str, Package] = {}
    for name, package in sorted(found.items()):
        words = words_in([b" ".join(MODULE_NAMES.findall((directory / file).read_bytes())) for file in code[name] if file.suffix == ".py"])
        required = {normalized(re.split(r"[^\w.-]", line)[0]) for line in package.requires or [] if not OF_EXTRA.search(line)}
        described[name] = {
            "version": package.version,
            "names": names[name],
            "uses": sorted(other for other in found.keys() - {name} if other in required or is_named(names[other], words)),
        }
    return described


def names_of(package: importlib.metadata.Distribution, code: list[importlib.metadata.PackagePath]) -> list[str]:
    paths = [*map(str, code), *(point.group for point in package.entry_points)]
    return sorted({re.split(r"\W", path)[0] for path in paths} - {"", "bin", *COMMANDS})


def unused(installed: dict[str, Package], project_files: dict[str, bytes]) -> set[str]:
    words = words_in([content for name, content in project_files.items() if SOURCE.fullmatch(name)])
    pending = [name for name, package in installed.items() if is_named(package["names"], words)]
    unreached = set(installed)
    while pending:
        if (name := pending.pop()) in unreached:
            unreached.remove(name)
            pending += installed[name]["uses"]
    return unreached


def words_in(sources: list[bytes]) -> set[bytes]:
    return set().union(*(WORD.findall(source) for source in sources))


def is_named(names: list[str], words: set[bytes]) -> bool:
    return any(name.encode() in words for name in names)
