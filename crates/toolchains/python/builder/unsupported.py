"""Packages that install, but are known not to work in a sandbox. `shoal init` reads the same list."""

import json
from collections.abc import Container
from pathlib import Path
from typing import Any

KNOWN: list[dict[str, Any]] = json.loads(Path(__file__).with_suffix(".json").read_text("utf-8"))


def warnings(files: Container[str]) -> list[str]:
    """`files` has the paths of the installed modules in the sandbox. The build has more exact checks for the rows with `onlyInit`."""
    problems = [(name, row["problem"]) for row in KNOWN if not row.get("onlyInit") for name in row["packages"]]
    return [f"warning: {name} {problem}" for name, problem in problems if f"/packages/{name}/__init__.py" in files]
