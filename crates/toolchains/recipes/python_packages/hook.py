"""`hook.py ACTION OUTPUT [SETTINGS]` asks the build backend (PEP 517) of the project in the current directory.

`wheel` writes a wheel into the directory OUTPUT. `declared` and `additional` write a list of build requirements into the file OUTPUT.
"""

import importlib
import json
import os
import pkgutil
import sys
from pathlib import Path
from typing import Any

LEGACY = {"requires": ["setuptools"], "build-backend": "setuptools.build_meta:__legacy__"}


def build_system() -> dict[str, Any]:
    if not os.path.exists("pyproject.toml"):
        return LEGACY
    parser = importlib.import_module("tomllib" if sys.version_info >= (3, 11) else "tomli")
    return {**LEGACY, **parser.loads(Path("pyproject.toml").read_text("utf-8")).get("build-system", {})}


def main() -> None:
    action, output = sys.argv[1], Path(sys.argv[2])
    settings = json.loads(sys.argv[3]) if sys.argv[3:] else None
    system = build_system()
    if action == "declared":
        output.write_text(json.dumps([*system["requires"], *(["tomli"] if sys.version_info < (3, 11) else [])]))
        return
    sys.path[:0] = [os.path.abspath(path) for path in system.get("backend-path", [])]
    try:
        backend = pkgutil.resolve_name(system["build-backend"])
    except ImportError as error:
        sys.exit(f"error: the build backend of the package is not supported: {error}")
    if action == "additional":
        output.write_text(json.dumps(getattr(backend, "get_requires_for_build_wheel", list)()))
    else:
        backend.build_wheel(str(output), settings or None)


if __name__ == "__main__":
    main()
