"""Builds the extension modules of each NAME==VERSION into the directory NAME-VERSION, as `modules/` and `licenses/`."""

import shutil
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from ..python_base import cpython, openssl
from ..workshop import TARGET, BuildError, Rust, Workshop, Zig, announce, arguments, edit, main, require, say, write_if_changed
from . import argon2, backend, catalog, cryptography, distributions, extensions, pyo3
from .backend import Backends, Libraries
from .c_libraries import Toolchain

LOCK = "python-packages"
WITH_OPENSSL = (cryptography.NAME, "psycopg-c", "psycopg2")


def build_all(work: Path, parent: Path, requirements: Sequence[str], locked: Sequence[str]) -> None:
    results = {(name, version): parent / f"{name}-{version}" for name, version in map(accepted, requirements)}
    if all(result.is_dir() for result in results.values()):
        return
    shop = Workshop(work)
    with shop.lock(LOCK):
        if missing := [package for package, result in results.items() if not result.is_dir()]:
            backends = prepare(shop, missing)
            for name, version in missing:
                if name in catalog.shipped():
                    shop.publish(LOCK, results[name, version], partial(build_shipped, backends, name, version))
                else:
                    with reporting_failure(parent, name, version):
                        shop.publish(LOCK, results[name, version], partial(build_other, backends, name, version, locked))


def accepted(requirement: str) -> tuple[str, str]:
    package = catalog.parse(requirement)
    if package is None:
        raise BuildError(f"{requirement!r} is not of the form NAME==VERSION", "Specify an exact version.")
    name, version = catalog.SOURCES.get(package[0], package[0]), package[1]
    if name != package[0]:
        raise BuildError(f"{package[0]} is compiled from the source of {name}", f"Build {name}=={version}.")
    if refusal := catalog.refusal(name, version):
        archived = ", ".join(f"{name} {version}" for name, version in catalog.shipped().items())
        raise BuildError(refusal, f"Change the requirement. The engine archive has only {archived}.")
    return package


def prepare(shop: Workshop, packages: Sequence[tuple[str, str]]) -> Backends:
    """Checks the tools, announces the build, and installs what every package needs."""
    names, shipped = [name for name, _ in packages], catalog.shipped()
    builds_openssl = any(name in WITH_OPENSSL for name in names) and not openssl.is_built(shop)
    has_others = any(name not in shipped for name in names)
    # rustc links build scripts and macros with `cc`.
    require("cargo", "rustc", "cc", *(openssl.TOOLS if builds_openssl else ()))
    rust = Rust(shop)
    estimates = [catalog.PACKAGES.get(name, catalog.OTHER) for name in names]
    megabytes = rust.megabytes() + backend.MEGABYTES + sum(package.megabytes for package in estimates)
    minutes = sum(package.minutes for package in estimates)
    if builds_openssl:
        megabytes += openssl.MEGABYTES
        minutes += openssl.MINUTES
    if builds_openssl or has_others:
        megabytes += Zig.megabytes(shop) + (cpython.MEGABYTES if has_others else 0)
    what = ", ".join(f"{name} {version}" for name, version in packages)
    if has_others:
        say(f"Compiling {what} for WebAssembly. This happens once, downloads up to {megabytes} MB, and takes about {minutes} min.")
    else:
        announce(what, megabytes=megabytes, minutes=minutes)
    for name in sorted({name for name, version in packages if version != shipped.get(name, version)}):
        say(f"The archive helps only with {catalog.describe(name, shipped[name])}.")
    rust.install_target()
    return Backends(shop, rust)


def build_shipped(backends: Backends, name: str, version: str, result: Path) -> None:
    """The packages of the engine archive are built with pinned backends."""
    source = backends.directory / f"{name}-{version}"
    archive = distributions.download(backends, name, version)
    with suggesting_another_version(name, version):
        distributions.unpack(archive, source)
        if name == cryptography.NAME:
            cryptography.remove_cffi(source, version)
    libraries = cryptography.libraries(backends.shop) if name == cryptography.NAME else Libraries()
    licenses = result / "licenses"
    backends.rust.write_licenses(prepare_crates(backends, name, version, source), licenses)
    for file, path in libraries.licenses.items():
        shutil.copyfile(path, licenses / file)
    with suggesting_another_version(name, version):
        (licenses / f"{name}.txt").write_bytes(distributions.license_text(source))
        distributions.extract_modules(backends.wheel(source, libraries), catalog.PACKAGES[name].modules, result / "modules")
    shutil.rmtree(source)


def build_other(backends: Backends, name: str, version: str, locked: Sequence[str], result: Path) -> None:
    source = backends.directory / f"{name}-{version}"
    archive = distributions.download(backends, name, version, locked)
    with suggesting_another_version(name, version):
        distributions.unpack(archive, source)
        write_if_changed(result / f"licenses/{name}.txt", distributions.license_text(source))
    tools = Toolchain(backends.shop, backends.rust)
    backends.rust.write_library_license(result / "licenses")
    if name == argon2.NAME:
        with suggesting_another_version(name, version):
            argon2.build(tools, source, result / "modules")
    else:
        run_backend(extensions.Build(backends, tools, name), name, version, source, result)
    shutil.rmtree(source)


def run_backend(build: extensions.Build, name: str, version: str, source: Path, result: Path) -> None:
    say(f"  {name}-{version}-wheel")
    with suggesting_another_version(name, version):
        edit(source, build.recipe.edits)
        declared = build.requirements(source, "declared")
    build.install(declared)
    if extensions.uses_rust(declared):
        build.backends.rust.write_licenses(prepare_crates(build.backends, name, version, source), result / "licenses")
        build.enable_rust()
    with suggesting_another_version(name, version):
        additional = build.requirements(source, "additional")
    build.install(additional)
    with suggesting_another_version(name, version):
        distributions.extract_modules(build.wheel(source), (), result / "modules")
    build.copy_libraries(result)


def prepare_crates(backends: Backends, name: str, version: str, source: Path) -> Path:
    """Edits a package in Rust, downloads its crates, and returns its Cargo.toml."""
    with suggesting_another_version(name, version):
        manifest = distributions.isolate_workspace(source)
    for crate in pyo3.locate(backends.rust, manifest):
        with suggesting_another_version(name, version):
            pyo3.patch(crate, manifest)
    # Cargo keeps the locked versions. `--locked` would also forbid it to record these edits in the lock file.
    backends.rust.cargo("fetch", f"--target={TARGET}", directory=manifest.parent, downloads=True)
    return manifest


@contextmanager
def suggesting_another_version(name: str, version: str) -> Iterator[None]:
    """Surrounds the steps whose success depends on the source of the package."""
    try:
        yield
    except (BuildError, FileNotFoundError) as error:
        raise distributions.unbuildable(str(error), name, version) from None


@contextmanager
def reporting_failure(results: Path, name: str, version: str) -> Iterator[None]:
    """The usual report would point to the engine archive, which does not have the package."""
    note = catalog.failure_note(results, name, version)
    note.unlink(missing_ok=True)
    try:
        yield
    except BuildError as error:
        if isinstance(error, distributions.Unbuildable):
            write_if_changed(note, str(error))
        say(f"error: cannot compile {name} {version} for WebAssembly: {error}\n  {error.fix}")
        sys.exit(1)


if __name__ == "__main__":
    parser = arguments(__doc__)
    parser.add_argument("--locked", action="append", default=[], metavar="SHA256", help="a checksum that the source may have")
    parser.add_argument("requirements", nargs="+", metavar="NAME==VERSION")
    options = parser.parse_args()
    main(", ".join(options.requirements), lambda: build_all(options.work, options.to, options.requirements, options.locked))
