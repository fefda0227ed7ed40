"""Native packages that Shoal compiles to WebAssembly: which versions to prefer, and how to get their modules."""

import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import requirements
from errors import BuildError

# The default is their place in the repository, for the unit tests.
RECIPES = os.environ.get("SHOAL_RECIPES") or str(Path(__file__).parents[2])
sys.path.append(RECIPES)
sys.dont_write_bytecode = True

from recipes.python_packages import catalog  # noqa: E402

# Only the directory of the recipes must stay unchanged.
sys.dont_write_bytecode = bool(sys.flags.dont_write_bytecode)

# The version of each package, by its normalized name.
Versions = dict[str, str]

# Resolves the project with additional constraints. Returns the lines of a requirements file, or None after a conflict.
Resolver = Callable[[Versions], list[str] | None]


def results() -> Path:
    return Path(os.environ["SHOAL_PYTHON_PACKAGES"])


def is_built(name: str, version: str) -> bool:
    return (results() / f"{name}-{version}").is_dir()


def is_supported(name: str, module: str) -> bool:
    return name in catalog.PACKAGES and module in catalog.PACKAGES[name].modules


def versions_in(lines: list[str]) -> Versions:
    return {name: version for name, version, _ in requirements.PINNED.findall("\n".join(lines)) if name in catalog.PACKAGES}


def candidates(name: str) -> list[str]:
    """The built versions, newest first, and then the shipped version. A prerelease is used only by projects that ask for it."""
    built = [path.name.removeprefix(f"{name}-") for path in results().glob(f"{name}-[0-9]*")]
    final = [version for version in built if version.replace(".", "").isdigit()]
    return list(dict.fromkeys([*sorted(final, key=catalog.release, reverse=True), catalog.shipped()[name]]))


def preferred(lines: list[str], resolve: Resolver) -> list[str]:
    """Changes the resolution `lines` to built or shipped versions, as far as the project allows."""
    chosen = {name: version for name, version in versions_in(lines).items() if is_built(name, version)}
    for name in sorted(versions_in(lines).keys() - chosen.keys()):
        for version in candidates(name):
            attempt = lines if versions_in(lines)[name] == version else resolve(chosen | {name: version})
            if attempt and is_substitute(versions_in(attempt), versions_in(lines)):
                chosen[name] = version
                lines = attempt
                break
    return lines


def is_substitute(new: Versions, old: Versions) -> bool:
    """A resolver can also satisfy a constraint by avoiding its package, as with pydantic 1, or by downgrading another package too far."""
    return new.keys() == old.keys() and not any(catalog.refusal(name, version) for name, version in new.items() - old.items())


def why_unavailable(name: str, version: str) -> str | None:
    """The reason why no build is attempted. It fails only programs that import the package, because lock files also list unused packages.

    The shipped version is always attempted: the error of its recipe names the engine archive.
    """
    if is_built(name, version):
        return None
    if refusal := catalog.refusal(name, version):
        return refusal
    shipped = catalog.shipped()[name]
    if version != shipped and not shutil.which("cargo"):
        return (
            f"{name} {version} must be compiled, and Rust is not installed; install it with rustup (https://rustup.rs),"
            f" or use {catalog.describe(name, shipped)} from the engine archive (`shoal engines install FILE_OR_URL`)"
        )
    return None


def build(versions: Versions) -> list[Path]:
    """Builds the packages that are missing, and returns the directories of all packages."""
    if missing := [f"{name}=={version}" for name, version in sorted(versions.items()) if not is_built(name, version)]:
        recipe = [sys.executable, "-B", "-E", "-s", "-m", "recipes.python_packages"]
        options = ["--work", os.environ["SHOAL_ENGINE_WORK"], "--to", str(results())]
        if subprocess.run([*recipe, *options, *missing], cwd=RECIPES, check=False).returncode:
            raise BuildError(f"the build of the project's native packages failed: {', '.join(missing)}")
    return [results() / f"{name}-{version}" for name, version in sorted(versions.items())]
