"""Follows the imports that always run, so that a module which cannot be loaded fails the build and not the first request."""

import posixpath
from typing import Any

import engine
from archive import Layer
from errors import BuildError

# CPython has loaded them before a script starts, so no module of the program hides them.
LOADED_FIRST = frozenset(["abc", "builtins", "codecs", "encodings", "io", "os", "posixpath", "site", "stat", "sys", "time"])

# Packages that import a module lazily, but do nothing useful without it.
IMPLIED = {"pydantic": "pydantic_core"}


class Program:
    def __init__(self, own_path: list[str], layers: list[Layer], native: dict[str, str | None], left_out: dict[str, str]) -> None:
        self.path = [*own_path, "/python", "/packages"]
        self.modules: dict[str, dict[str, Any]] = {path: found for layer in layers for path, found in layer.modules.items()}
        self.directories = {parent for path in self.modules for parent in parents_of(path)}
        self.native = native
        self.left_out = left_out
        self.seen: set[str] = set()

    def check(self, entry: str) -> None:
        if not self.find(entry):
            raise BuildError(self.why_missing(entry) or f"the module `{entry}` is not part of the project")
        self.load(entry, [])

    def find(self, name: str) -> str | None:
        stem = name.replace(".", "/")
        files = (f"{directory}/{stem}{end}" for directory in self.path for end in ("/__init__.py", ".py"))
        return next((file for file in files if file in self.modules), None)

    def load(self, name: str, chain: list[str], is_required: bool = True) -> None:
        """`chain` has the places of the imports that have led here. A name that is not required may be an attribute."""
        if name in self.seen or name in LOADED_FIRST:
            return
        if name in engine.facts()["builtIn"] and not (self.find(name) or "").startswith("/app/"):
            return
        package = name.rpartition(".")[0]
        if package:
            self.load(package, chain)
        file = self.find(name)
        if not file:
            reason = self.native.get(name) or (self.why_missing(name, chain) if is_required else self.why_left_out(name))
            if reason:
                own = [place for place in chain if not place.startswith("/")]
                through = f" (imported by {chain[-1]})" if own and own[-1] != chain[-1] else ""
                raise BuildError(f"{(own or chain)[-1]}: {reason}{through}")
            return
        self.seen.add(name)
        if name in IMPLIED:
            self.load(IMPLIED[name], chain, is_required=False)
        self.follow(name if file.endswith("/__init__.py") else package, file, chain)

    def follow(self, package: str, file: str, chain: list[str]) -> None:
        shown = file.removeprefix("/app/")
        if error := self.modules[file].get("error"):
            raise BuildError(f"{shown}:{error[0]}: {error[1]}")
        for module, level, names, line in self.modules[file]["imports"]:
            if level and not package and file.startswith("/app/"):
                remedy = "name the entry as a module, as in `app.main:app`, or add `__init__.py`"
                raise BuildError(f"{shown}:{line}: a relative import needs a package; {remedy}")
            base = package.split(".")[: len(package.split(".")) - level + 1] if level else []
            name, places = ".".join(filter(None, [*base, module])), [*chain, f"{shown}:{line}"]
            if not name:
                continue
            self.load(name, places)
            for member in names:
                self.load(f"{name}.{member}", places, is_required=False)

    def why_missing(self, name: str, chain: list[str] | None = None) -> str | None:
        """None where the program may still provide it: packages add modules to themselves, and scripts add directories to `sys.path`."""
        if name in self.native or any(f"{directory}/{name.replace('.', '/')}" in self.directories for directory in self.path):
            return None
        if (reason := self.why_left_out(name, may_be_directory=True)) or "." in name:
            return reason
        # The standard library itself gets no stubs.
        if name in engine.facts()["stubs"] and chain and not chain[-1].startswith("/python/"):
            return None
        if name in engine.facts()["standard"]:
            remedy = "import it in `try`, or run the program behind an `upstream`"
            return f"`{name}` of the standard library needs an operating system, which a sandbox is not; {remedy}"
        # A .pth file of setuptools provides it.
        if name == "distutils" and self.find("_distutils_hack"):
            return None
        own = (path for path in [*self.modules, *self.directories] if path.startswith("/app/"))
        is_elsewhere = any(path.endswith((f"/{name}.py", f"/{name}")) for path in own)
        if is_elsewhere or (chain and chain[-1].startswith("/")):
            return None
        return f"`{name}` is not installed; add its package to requirements.txt or pyproject.toml"

    def why_left_out(self, name: str, may_be_directory: bool = False) -> str | None:
        stems = [f"{directory}/{name.replace('.', '/')}" for directory in self.path]
        for path, reason in self.left_out.items():
            is_module = path.endswith((".py", ".so", ".pyd")) and posixpath.splitext(posixpath.splitext(path)[0])[0] in stems
            if is_module or (may_be_directory and path in stems):
                remedy = (
                    "settings belong into the manifest, and code into git"
                    if "git" in reason
                    else "use a module of pure Python in the project"
                )
                return f"the build leaves out {path.removeprefix('/app/')}, {reason}; {remedy}"
        return None


def parents_of(path: str) -> list[str]:
    parent = posixpath.dirname(path)
    return [] if parent == "/" else [parent, *parents_of(parent)]
