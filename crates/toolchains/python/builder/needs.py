"""Finds the compiled modules without which an import of the project fails. Many packages have compiled modules only as accelerators."""

import re
from collections.abc import Container, Iterator
from typing import Any

# At any indentation, because the compiler reports only the imports that always run.
IMPORT = re.compile(r"^[ \t]*(?:import[ \t]+([\w., \t]+)|from[ \t]+(\w[\w.]*)[ \t]+import[ \t]*(\([^)]*|.*))", re.MULTILINE)


def required_modules(project_files: dict[str, bytes], modules: dict[str, dict[str, Any]], compiled: Container[str]) -> set[str]:
    """`modules` has the imports of each installed module, by its path in the sandbox."""
    pending = [name for path, content in project_files.items() if path.endswith(".py") for name in imported_by(content)]
    seen: set[str] = set()
    required = set()
    while pending:
        if not (name := pending.pop()) or name in seen:
            continue
        seen.add(name)
        parent, stem = name.rpartition(".")[0], f"/packages/{name.replace('.', '/')}"
        pending.append(parent)
        if found := modules.get(f"{stem}/__init__.py"):
            pending += absolute(found["imports"], name)
        elif found := modules.get(f"{stem}.py"):
            pending += absolute(found["imports"], parent)
        elif name in compiled:
            required.add(name)
    return required


def imported_by(source: bytes) -> Iterator[str]:
    for plain, module, members in IMPORT.findall(source.decode("latin-1")):
        yield from (name.split()[0] for name in plain.split(",") if name.strip())
        yield module
        yield from (f"{module}.{member}" for member in re.findall(r"\w+", members))


def absolute(imports: list[Any], package: str) -> Iterator[str]:
    parts = package.split(".")
    for module, level, members, _ in imports:
        name = ".".join(filter(None, [*(parts[: len(parts) - level + 1] if level else []), module]))
        yield name
        yield from (f"{name}.{member}" for member in members)
