"""Finds out which packages a project asks for, and in which versions."""

import codecs
import json
import re
import sys
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path

from errors import BuildError

if sys.version_info >= (3, 11):
    import tomllib
else:
    import tomli as tomllib

LOCK_FILES = ("uv.lock", "poetry.lock", "pdm.lock")
INCLUDE = re.compile(r"^\s*(?:-[rc]|--requirement|--constraint)[\s=]*(\S+)", re.MULTILINE)
LOCAL_PACKAGE = re.compile(r"^\s*(?:-e\s*|--editable[\s=]*)?(?:\.|/)|file:|\bpath\s*=|\bworkspace\s*=", re.MULTILINE)


@dataclass
class Requirements:
    # The file that the resolver reads, or else `lines`.
    file: Path | None = None
    lines: list[str] = field(default_factory=list)
    # The versions of a lock file. As constraints they also let a package in that the lock file does not have yet.
    pins: list[str] = field(default_factory=list)

    def fingerprint(self) -> str | None:
        """Equal for equal requirements. None if they name a directory, whose content may have changed."""
        text = "\n".join([*self.lines, *self.pins, with_includes(self.file, set()) if self.file else ""])
        return None if LOCAL_PACKAGE.search(text) else text


def of(project: Path, entry_directory: Path) -> Requirements:
    for directory in (project, project / entry_directory):
        has_lock = any((directory / name).is_file() for name in LOCK_FILES)
        description = directory / "pyproject.toml"
        has_dependencies = description.is_file() and re.search("dependencies", text_of(description))
        if (directory / "requirements.txt").is_file() and not (has_lock and has_dependencies):
            return Requirements(directory / "requirements.txt")
        if has_dependencies:
            return Requirements(description, pins=pins_of(directory))
        if (directory / "Pipfile.lock").is_file():
            return Requirements(lines=pipenv_lines(directory / "Pipfile.lock"))
        if (directory / "Pipfile").is_file():
            raise BuildError("Pipfile has no Pipfile.lock; run `pipenv lock`")
    return Requirements()


def text_of(file: Path) -> str:
    content = file.read_bytes()
    return content.decode("utf-16" if content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) else "utf-8-sig", errors="replace")


def with_includes(file: Path, seen: set[Path]) -> str:
    seen.add(file.resolve())
    text = text_of(file)
    included = [path for name in INCLUDE.findall(text) if (path := file.parent / name).is_file() and path.resolve() not in seen]
    return "\n".join([text, *(with_includes(path, seen) for path in included)])


def pins_of(directory: Path) -> list[str]:
    for lock in (directory / name for name in LOCK_FILES if (directory / name).is_file()):
        try:
            packages = tomllib.loads(text_of(lock)).get("package", [])
        except tomllib.TOMLDecodeError as error:
            raise BuildError(f"{lock.name} cannot be read: {error}") from None
        # Of several versions the one for the newest Python comes last.
        counts = Counter(package["name"] for package in packages)
        versions = {package["name"]: package["version"] for package in packages if "version" in package}
        return [f"{name}{'==' if counts[name] == 1 else '<='}{version}" for name, version in versions.items()]
    return []


def pipenv_lines(lock: Path) -> list[str]:
    try:
        packages = json.loads(text_of(lock))["default"]
    except (ValueError, KeyError) as error:
        raise BuildError(f"Pipfile.lock cannot be read: {error}; run `pipenv lock`") from None
    if unpinned := [name for name, package in packages.items() if "version" not in package]:
        raise BuildError(f"Pipfile.lock has no version of {', '.join(unpinned)}; run `pipenv requirements > requirements.txt`")
    return ["; ".join(filter(None, [name + package["version"], package.get("markers")])) for name, package in packages.items()]
