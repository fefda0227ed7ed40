"""`hook.py DIRECTORY` asks the build backend (PEP 517) of the project in the current directory for a wheel."""

import os
import pkgutil
import sys

if sys.version_info >= (3, 11):
    import tomllib
else:
    import tomli as tomllib


def main() -> None:
    with open("pyproject.toml", "rb") as file:
        system = tomllib.load(file).get("build-system", {})
    sys.path[:0] = [os.path.abspath(path) for path in system.get("backend-path", [])]
    try:
        backend = pkgutil.resolve_name(system.get("build-backend", "setuptools.build_meta:__legacy__"))
    except ImportError as error:
        sys.exit(f"the build backend of the package is not supported: {error}")
    backend.build_wheel(sys.argv[1])


if __name__ == "__main__":
    main()
