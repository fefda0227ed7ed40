"""Follows the imports that always run, so that a module which cannot be loaded fails the build and not the first request."""

import posixpath
from typing import Any

import engine
from archive import Layer
from errors import BuildError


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
        if name in self.seen or name in engine.facts()["builtIn"] and not (self.find(name) or "").startswith("/app/"):
            return
        package = name.rpartition(".")[0]
        if package:
            self.load(package, chain)
        file = self.find(name)
        if not file:
            reason = self.native.get(name) or (is_required and self.why_missing(name, chain))
            if reason:
                own = [place for place in chain if not place.startswith("/")]
                through = f" (imported by {chain[-1]})" if own and own[-1] != chain[-1] else ""
                raise BuildError(f"{(own or chain)[-1]}: {reason}{through}")
            return
        self.seen.add(name)
        self.follow(name if file.endswith("/__init__.py") else package, file, chain)

    def follow(self, package: str, file: str, chain: list[str]) -> None:
        shown = file.removeprefix("/app/")
        # The compiler has few codecs. The sandbox has all, and compiles such a module itself.
        if (error := self.modules[file].get("error")) and "unknown encoding" not in error[1]:
            raise BuildError(f"{shown}:{error[0]}: {error[1]}")
        for module, level, names, line in self.modules[file]["imports"]:
            base = package.split(".")[: len(package.split(".")) - level + 1] if level else []
            name, places = ".".join(filter(None, [*base, module])), [*chain, f"{shown}:{line}"]
            if not name:
                continue
            self.load(name, places)
            for member in names:
                self.load(f"{name}.{member}", places, is_required=False)

    def why_missing(self, name: str, chain: list[str] | None = None) -> str | None:
        """None where the program may still provide it: packages add modules to themselves, and scripts add directories to `sys.path`."""
        for directory in self.path:
            stem = f"{directory}/{name.replace('.', '/')}"
            if hidden := next((path for path in (f"{stem}.py", stem) if path in self.left_out), None):
                return f"the build leaves out {hidden.removeprefix('/app/')}, {self.left_out[hidden]}; settings belong into the manifest"
        if "." in name or name in self.native or any(f"{directory}/{name}" in self.directories for directory in self.path):
            return None
        if name in engine.facts()["standard"]:
            return f"`{name}` of the standard library needs an operating system, which a sandbox is not; import it in `try`"
        is_elsewhere = any(path.endswith((f"/{name}.py", f"/{name}/__init__.py")) for path in self.modules if path.startswith("/app/"))
        if is_elsewhere or (chain and chain[-1].startswith("/")):
            return None
        return f"`{name}` is not installed; add its package to requirements.txt or pyproject.toml"


def parents_of(path: str) -> list[str]:
    parent = posixpath.dirname(path)
    return [] if parent == "/" else [parent, *parents_of(parent)]
