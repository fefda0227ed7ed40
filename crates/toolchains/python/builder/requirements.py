"""Finds out which packages a project asks for, and in which versions."""

import glob
import json
import os
import re
import sys
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import poetry
from encoding import text_of
from errors import BuildError

if sys.version_info >= (3, 11):
    import tomllib
else:
    import tomli as tomllib

LOCK_FILES = ("uv.lock", "poetry.lock", "pdm.lock")
# Read if a project has no other list. The resolver runs setup.py.
OTHER_LISTS = ("requirements/production.txt", "requirements/prod.txt", "requirements/base.txt", "setup.cfg", "setup.py")
PINNED = re.compile(r"^\s*([\w.-]+)(?:\[.*?\])?\s*==\s*([^\s;]+)(.*)", re.MULTILINE)
INCLUDE = re.compile(r"^\s*(?:-[rc]|--requirement|--constraint)[\s=]*(\S+)", re.MULTILINE)
LOCAL_PACKAGE = re.compile(r"^\s*(?:-e\s*|--editable[\s=]*)?(?:\.|/)|file:|\bpath\s*=|\bworkspace\s*=", re.MULTILINE)


@dataclass
class Requirements:
    file: Path | None = None
    # What the resolver gets in place of a file that it cannot read.
    lines: list[str] | None = None
    # The versions of a lock file. As constraints they also let a package in that the lock file does not have yet.
    pins: list[str] = field(default_factory=list)
    # The hashes that the files of a release may have, by `release_of`.
    hashes: dict[str, list[str]] = field(default_factory=dict)
    # The requirements of `--with`. The pins and hashes of the project also apply to them.
    added: list[str] = field(default_factory=list)

    def origin(self) -> str:
        """Empty if no package is wanted."""
        return " and ".join(filter(None, [self.file.name if self.file else "", "`--with`" if self.added else ""]))

    def text(self) -> str:
        return "\n".join([*(self.lines or []), *self.added, *self.pins, with_includes(self.file, set()) if self.file else ""])

    def fingerprint(self) -> str | None:
        """Equal for equal requirements. None if they name a directory, whose content may have changed."""
        text = self.text()
        return None if LOCAL_PACKAGE.search(text) else f"{text}{self.hashes}"

    def with_hashes(self, line: str) -> str:
        """A line of the resolver, so that the installer refuses other files than those that the project has locked."""
        pinned = PINNED.match(line)
        hashes = self.hashes.get(release_of(pinned[1], pinned[2]), []) if pinned else []
        return " ".join([line, *(f"--hash={value}" for value in hashes)])


def of(project: Path, entry_directory: Path) -> Requirements:
    below = [project / path for path in (entry_directory, *entry_directory.parents) if path.parts]
    # The root of a workspace does not list the dependencies of its members.
    members = [directory for directory in below if workspace_of(directory) == project.resolve()]
    for directory in (*members, project, *below):
        lock = lock_of(directory)
        description = directory / "pyproject.toml"
        has_dependencies = description.is_file() and re.search("dependencies", text_of(description))
        if (directory / "requirements.txt").is_file() and not (lock and has_dependencies):
            return of_list(directory / "requirements.txt")
        if has_dependencies:
            return of_description(description, lock)
        if (directory / "Pipfile.lock").is_file():
            return of_pipenv(directory / "Pipfile.lock")
        if (directory / "Pipfile").is_file():
            raise BuildError("Pipfile has no Pipfile.lock; run `pipenv lock`")
    for file in (project / name for name in OTHER_LISTS if (project / name).is_file()):
        if file.suffix == ".txt" or "install_requires" in text_of(file):
            return of_list(file)
    return Requirements()


def lock_of(directory: Path) -> Path | None:
    """uv ignores a lock file in a member of a workspace."""
    workspace = workspace_of(directory)
    candidates = [*([workspace / "uv.lock"] if workspace else []), *(directory / name for name in LOCK_FILES)]
    return next(filter(Path.is_file, candidates), None)


def workspace_of(directory: Path) -> Path | None:
    """The root of the uv workspace that has `directory` as a member. Like uv, this reads only the nearest pyproject.toml above it."""
    member = directory.resolve()
    root = next((parent for parent in member.parents if (parent / "pyproject.toml").is_file()), None)
    if not root or not (member / "pyproject.toml").is_file():
        return None
    workspace = read_toml(root / "pyproject.toml").get("tool", {}).get("uv", {}).get("workspace", {})

    def is_in(key: str) -> bool:
        patterns = (os.path.join(glob.escape(str(root)), pattern) for pattern in workspace.get(key, []))
        return any(Path(path).resolve() == member for pattern in patterns for path in glob.glob(pattern, recursive=True))

    return root if is_in("members") and not is_in("exclude") else None


def release_of(name: str, version: str) -> str:
    return f"{re.sub('[-_.]+', '-', name).lower()}=={version}"


def of_list(file: Path) -> Requirements:
    text = with_includes(file, set())
    pinned = PINNED.findall(re.sub(r"\\\r?\n", " ", text))
    hashes = {release_of(name, version): found for name, version, rest in pinned if (found := re.findall(r"--hash[= ](\S+)", rest))}
    # The resolver refuses a comment in a code page of Windows.
    has_other_encoding = file.suffix == ".txt" and "\N{REPLACEMENT CHARACTER}" in text
    return Requirements(file, lines=flattened(file, set()) if has_other_encoding else None, hashes=hashes)


def flattened(file: Path, seen: set[Path]) -> list[str]:
    """The lines of a list and of those that it includes. Constraints stay in their files."""
    seen.add(file.resolve())
    lines = []
    for line in text_of(file).splitlines():
        if not (include := INCLUDE.match(line)) or not (path := (file.parent / include[1]).resolve()).is_file():
            lines.append(line)
        elif line.lstrip().lstrip("-").startswith("c"):
            lines.append(f"--constraint {path}")
        elif path not in seen:
            lines += flattened(path, seen)
    return lines


def of_description(file: Path, lock: Path | None) -> Requirements:
    description, wanted = read_toml(file), Requirements(file)
    of_poetry = description.get("tool", {}).get("poetry", {})
    if "dependencies" in of_poetry and "dependencies" not in description.get("project", {}):
        wanted.lines = poetry.lines_of(of_poetry, file.parent)
    packages = [package for package in read_toml(lock).get("package", []) if "version" in package] if lock else []
    # Of several versions the one for the newest Python comes last.
    counts = Counter(package["name"] for package in packages)
    versions = {package["name"]: package["version"] for package in packages}
    wanted.pins = [f"{name}{'==' if counts[name] == 1 else '<='}{version}" for name, version in versions.items()]
    for package in packages:
        files = [*package.get("files", []), *package.get("wheels", []), package.get("sdist", {})]
        wanted.hashes[release_of(package["name"], package["version"])] = [file["hash"] for file in files if "hash" in file]
    return wanted


def read_toml(file: Path) -> dict[str, Any]:
    try:
        content: dict[str, Any] = tomllib.loads(text_of(file))
    except tomllib.TOMLDecodeError as error:
        raise BuildError(f"{os.path.relpath(file)} cannot be read: {error}") from None
    return content


def own_metadata(project: Path) -> dict[str, bytes]:
    """What an installation of the project would add, since programs ask `importlib.metadata` for their version and their plugins."""
    description = read_toml(project / "pyproject.toml") if (project / "pyproject.toml").is_file() else {}
    facts = description.get("tool", {}).get("poetry", {}) | description.get("project", {})
    entry_points = entry_points_of(facts)
    if "name" not in facts or not ("version" in facts or "plugins" in facts or "entry-points" in facts):
        return {}
    name, version = facts["name"], facts.get("version", "0.0.0")
    if "version" not in facts:
        print(f"warning: only a build backend can compute the version of {name}, so `importlib.metadata` reports 0.0.0", file=sys.stderr)
    files = {"METADATA": f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n", "entry_points.txt": entry_points}
    return {f"{re.sub('[-_./]+', '_', name)}-{version}.dist-info/{file}": text.encode() for file, text in files.items() if text}


def entry_points_of(facts: dict[str, Any]) -> str:
    """The text of entry_points.txt. Poetry calls the groups `plugins`, and also has scripts that are tables."""
    scripts = {"console_scripts": facts.get("scripts", {}), "gui_scripts": facts.get("gui-scripts", {})}
    lines = []
    for group, members in (scripts | facts.get("plugins", {}) | facts.get("entry-points", {})).items():
        if listed := [f"{name} = {target}\n" for name, target in members.items() if isinstance(target, str)]:
            lines += [f"[{group}]\n", *listed]
    return "".join(lines)


def with_includes(file: Path, seen: set[Path]) -> str:
    seen.add(file.resolve())
    text = text_of(file)
    included = [path for name in INCLUDE.findall(text) if (path := file.parent / name).is_file() and path.resolve() not in seen]
    return "\n".join([text, *(with_includes(path, seen) for path in included)])


def of_pipenv(lock: Path) -> Requirements:
    try:
        packages = json.loads(text_of(lock))["default"]
    except (ValueError, KeyError) as error:
        raise BuildError(f"Pipfile.lock cannot be read: {error}; run `pipenv lock`") from None
    if unpinned := [name for name, package in packages.items() if "version" not in package]:
        raise BuildError(f"Pipfile.lock has no version of {', '.join(unpinned)}; run `pipenv requirements > requirements.txt`")
    lines = ["; ".join(filter(None, [name + package["version"], package.get("markers")])) for name, package in packages.items()]
    hashes = {release_of(name, package["version"].lstrip("=")): package.get("hashes", []) for name, package in packages.items()}
    return Requirements(lock, lines=lines, hashes=hashes)
