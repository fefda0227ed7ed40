"""Reads the project: where its program starts, and which of its files belong into the component."""

import os
import re
from pathlib import Path
from typing import Any

import pathspec
from errors import BuildError

NAMED = re.compile(r"(?P<module>[\w.-]+):(?P<name>[\w.]+(\(\))?)")

# Of tools, and never read by a program.
GENERATED = pathspec.GitIgnoreSpec.from_lines([".*", "__pycache__", "node_modules", "*.wasm", "*.pyc", "*.egg-info", "*.so"])

# A component is stored on every node and in backups, so files that tend to hold secrets or data stay out of it.
PRIVATE = pathspec.GitIgnoreSpec.from_lines(
    "*.env *.env.* *.pem *.key *.p12 *.pfx id_rsa* id_ed25519* *.sqlite *.sqlite3 *.db *.log *.tfstate* *.tfvars".split()
)
PRIVATE_TEXT = re.compile(rb"^-----BEGIN [A-Z ]*PRIVATE KEY|\"private_key\": \"-----|^\W*apiVersion\W+shoal\.dev/", re.MULTILINE)

Rules = list[tuple[Path, pathspec.GitIgnoreSpec]]


def entry_of(text: str) -> dict[str, Any]:
    """`shoal_sandbox.program.Entry`, for `FILE` or `MODULE:NAME`."""
    roots = [Path(), *filter(Path.is_dir, [Path("src")])]
    if named := NAMED.fullmatch(text):
        module, name = named["module"], named["name"]
        stem = module.replace(".", "/")
        found = [(root, root / path) for root in roots for path in (f"{stem}/__init__.py", f"{stem}.py") if (root / path).is_file()]
        if not found:
            raise BuildError(f"this directory has no module `{module}`; name one, as in `shop.wsgi:application`, or a file")
        root, file = found[0]
    else:
        path, _, name = text.partition(":")
        file = Path(os.path.relpath(path))
        if not file.is_file() or file.parts[0] == "..":
            raise BuildError(f"{path} is not a file in this directory; run the command at the top of the project")
        root = next((parent for parent in file.parents if not (parent / "__init__.py").exists()), Path())
        module = ".".join(file.relative_to(root).with_suffix("").parts).removesuffix(".__init__")
    path_in_sandbox = [str(Path("/app", directory)) for directory in dict.fromkeys([root, *roots])]
    return {"module": module, "name": name or None, "file": f"/app/{file}", "path": path_in_sandbox}


def files_of(top: Path, target: Path) -> tuple[dict[str, bytes], dict[str, str]]:
    """The content of the files by their relative path, and the reason for each one that is left out by its path in the sandbox."""
    files: dict[str, bytes] = {}
    left_out: dict[str, str] = {}

    def visit(directory: Path, rules: Rules, above: list[Path]) -> None:
        rules = rules + rules_of(directory)
        for path in sorted(directory.iterdir()):
            name = str(path.relative_to(top))
            if GENERATED.match_file(path.name) or path == top / target or not path.exists() or is_environment(path):
                continue
            if reason := why_left_out(path, rules):
                left_out[f"/app/{name}"] = reason
            elif path.is_file():
                files[name] = path.read_bytes()
            elif path.is_dir() and path.resolve() not in above:
                visit(path, rules, [*above, path.resolve()])

    repository = next((parent for parent in [top, *top.parents] if (parent / ".git").exists()), top)
    outer = [rule for parent in reversed(top.parents) if parent.is_relative_to(repository) for rule in rules_of(parent)]
    # A project that its repository ignores as a whole is still meant to be built.
    visit(top, [] if is_ignored(top, outer) else outer, [top.resolve()])
    return files, left_out


def is_environment(path: Path) -> bool:
    return (path / "pyvenv.cfg").exists() or (path / "conda-meta").exists()


def rules_of(directory: Path) -> Rules:
    file = directory / ".gitignore"
    lines = file.read_text("utf-8-sig", errors="replace").splitlines() if file.is_file() else []
    return [(directory, pathspec.GitIgnoreSpec.from_lines(lines))] if lines else []


def is_ignored(path: Path, rules: Rules) -> bool:
    verdicts = (spec.check_file(str(path.relative_to(base)) + ("/" if path.is_dir() else "")).include for base, spec in reversed(rules))
    return next((verdict for verdict in verdicts if verdict is not None), False)


def why_left_out(path: Path, rules: Rules) -> str | None:
    if is_ignored(path, rules):
        return "which .gitignore names"
    if path.is_file() and path.suffix != ".py" and (PRIVATE.match_file(path.name) or PRIVATE_TEXT.search(path.read_bytes())):
        return "which may hold secrets"
    return None
