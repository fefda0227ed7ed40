"""Native packages that Shoal compiles to WebAssembly: which versions to prefer, and how to get their modules."""

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Callable, Container, Sequence
from pathlib import Path

import requirements
import substitutes
from errors import BuildError

# The default is their place in the repository, for the unit tests.
RECIPES = os.environ.get("SHOAL_RECIPES") or str(Path(__file__).parents[2])
sys.path.append(RECIPES)
sys.dont_write_bytecode = True

from recipes.python_packages import catalog  # noqa: E402

# Only the directory of the recipes must stay unchanged.
sys.dont_write_bytecode = bool(sys.flags.dont_write_bytecode)

# Generators that are seeded once and do not notice a fork: a message of the Rust crate `rand`, and an import from wasi-libc.
SEEDED_ONCE = re.compile(rb"could not initialize (ThreadRng|thread_rng)|\x03env.arc4random", re.DOTALL)

# The version of each package, by its normalized name.
Versions = dict[str, str]

# Resolves the project with additional constraints. Returns the lines of a requirements file, or None after a conflict.
Resolver = Callable[[Versions], list[str] | None]


def results() -> Path:
    return Path(os.environ["SHOAL_PYTHON_PACKAGES"])


def is_built(name: str, version: str) -> bool:
    return (results() / f"{name}-{version}").is_dir()


def versions_in(lines: list[str]) -> Versions:
    shipped = catalog.shipped()
    return {name: version for name, version, _ in requirements.PINNED.findall("\n".join(lines)) if name in shipped}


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


def support(
    compiled: dict[str, tuple[str, str]], required: Container[str], unused: Container[str], hashes: dict[str, list[str]]
) -> tuple[Versions, dict[str, str | None]]:
    """The native packages to link, and for each compiled module the reason why a sandbox cannot load it, or None.

    Packages outside the engine archive are compiled here, because only the result tells which modules they have.
    """
    versions: Versions = {}
    reasons: dict[str, str | None] = {}
    for installed, version in sorted({(name, version) for name, version in compiled.values()}):
        name = catalog.SOURCES.get(installed, installed)
        modules = [module for module, owner in compiled.items() if owner[0] == installed]
        is_wanted = installed not in unused if name in catalog.PACKAGES else any(module in required for module in modules)
        if name in catalog.UNSUPPORTED or not version:
            reason: str | None = why_unsupported(name)
        elif not is_wanted:
            reason = f"{name} was not compiled, because no source file needs it; import `{modules[0]}` anywhere in the project"
        elif reason := why_unavailable(name, version) or why_not_compiled(name, version, hashes.get(f"{name}=={version}", [])):
            print(f"warning: importing {installed} will fail: {reason}", file=sys.stderr)
        else:
            versions[name] = version
            if name in substitutes.NOTES:
                print(f"note: {substitutes.NOTES[name]}", file=sys.stderr)
        reasons |= dict.fromkeys(modules, reason or f"{name} has no such module on WebAssembly, because a library for it is missing")
        reasons |= {} if reason else dict.fromkeys(modules_of(name, version))
    return versions, reasons


def advice(name: str) -> str:
    return catalog.UNSUPPORTED.get(name, "choose a package of pure Python")


def why_unsupported(name: str) -> str:
    return f"{name} has native code, which no sandbox can load: {advice(name)}"


def modules_of(name: str, version: str) -> Sequence[str]:
    if name in catalog.shipped():
        return catalog.PACKAGES[name].modules
    directory = results() / f"{name}-{version}/modules"
    return sorted(str(path.relative_to(directory)).partition(".")[0].replace("/", ".") for path in directory.rglob("*.so"))


def why_unavailable(name: str, version: str) -> str | None:
    """The reason why no build is attempted. It fails only programs that import the package, because lock files also list unused packages.

    The shipped version is always attempted: the error of its recipe names the engine archive.
    """
    if is_built(name, version):
        return None
    if refusal := catalog.refusal(name, version):
        return refusal
    shipped = catalog.shipped().get(name)
    if version != shipped and not shutil.which("cargo"):
        archive = (
            f", or use {catalog.describe(name, shipped)} from the engine archive (`shoal engines install FILE_OR_URL`)" if shipped else ""
        )
        return f"{name} {version} must be compiled, and Rust is not installed; install it with rustup (https://rustup.rs){archive}"
    return None


def why_not_compiled(name: str, version: str, hashes: list[str]) -> str | None:
    """Compiles a package outside the engine archive. Like an unavailable package, a faulty one fails only programs that import it."""
    if name in catalog.shipped() or is_built(name, version):
        return None
    note = catalog.failure_note(results(), name, version)
    locked = [f"--locked={value.removeprefix('sha256:')}" for value in hashes]
    if not note.is_file() and run_recipe([*locked, f"{name}=={version}"]):
        return None
    if not note.is_file():
        raise BuildError(f"the build of the project's native packages failed: {name}=={version}")
    remedy = catalog.alternative(name, version) if name in catalog.PACKAGES else f"{advice(name)}, or run the program behind an `upstream`"
    retry = f"`shoal engines build {name}=={version}` tries again"
    return f"{name} {version} cannot be compiled for WebAssembly: {note.read_text('utf-8')}; {remedy} ({retry})"


def build(versions: Versions) -> list[Path]:
    """Builds the packages that are missing, and returns the directories of all packages."""
    missing = [f"{name}=={version}" for name, version in sorted(versions.items()) if not is_built(name, version)]
    if missing and not run_recipe(missing):
        raise BuildError(f"the build of the project's native packages failed: {', '.join(missing)}")
    return [results() / f"{name}-{version}" for name, version in sorted(versions.items())]


def can_preload(packages: Sequence[Path]) -> bool:
    """Whether secure random numbers differ between the copies of a preloaded sandbox. Warns if they would not."""
    names = [package.name for package in packages if any(SEEDED_ONCE.search(path.read_bytes()) for path in package.rglob("*.so"))]
    if names:
        print(f"warning: `--preload` is ignored, because all sandboxes would repeat the random numbers of {names[0]}", file=sys.stderr)
    return not names


def run_recipe(arguments: list[str]) -> bool:
    recipe = [sys.executable, "-B", "-E", "-s", "-m", "recipes.python_packages"]
    options = ["--work", os.environ["SHOAL_ENGINE_WORK"], "--to", str(results())]
    return subprocess.run([*recipe, *options, *arguments], cwd=RECIPES, check=False).returncode == 0
