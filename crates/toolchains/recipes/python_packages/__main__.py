"""Builds the extension modules of each NAME==VERSION into the directory NAME-VERSION, as `modules/` and `licenses/`."""

import shutil
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from ..python_base import openssl
from ..workshop import TARGET, BuildError, Rust, Workshop, Zig, announce, arguments, main, require, say
from . import backend, catalog, cryptography, distributions, pyo3
from .backend import Backends, Libraries

LOCK = "python-packages"


def build_all(work: Path, parent: Path, requirements: Sequence[str]) -> None:
    results = {(name, version): parent / f"{name}-{version}" for name, version in map(accepted, requirements)}
    if all(result.is_dir() for result in results.values()):
        return
    shop = Workshop(work)
    with shop.lock(LOCK):
        if missing := [package for package, result in results.items() if not result.is_dir()]:
            backends = prepare(shop, missing)
            for name, version in missing:
                shop.publish(LOCK, results[name, version], partial(build, backends, name, version))


def accepted(requirement: str) -> tuple[str, str]:
    package = catalog.parse(requirement)
    if package is None:
        raise BuildError(f"{requirement!r} is not of the form NAME==VERSION", "Specify an exact version.")
    if refusal := catalog.refusal(*package):
        archived = ", ".join(f"{name} {version}" for name, version in catalog.shipped().items())
        raise BuildError(refusal, f"Change the requirement. The engine archive has only {archived}.")
    return package


def prepare(shop: Workshop, packages: Sequence[tuple[str, str]]) -> Backends:
    """Checks the tools, announces the build, and installs what every package needs."""
    names = [name for name, _ in packages]
    builds_openssl = cryptography.NAME in names and not openssl.is_built(shop)
    # rustc links build scripts and macros with `cc`.
    require("cargo", "rustc", "cc", *(openssl.TOOLS if builds_openssl else ()))
    rust = Rust(shop)
    megabytes = rust.megabytes() + backend.MEGABYTES + sum(catalog.PACKAGES[name].megabytes for name in names)
    minutes = sum(catalog.PACKAGES[name].minutes for name in names)
    if builds_openssl:
        megabytes += Zig.megabytes(shop) + openssl.MEGABYTES
        minutes += openssl.MINUTES
    announce(", ".join(f"{name} {version}" for name, version in packages), megabytes=megabytes, minutes=minutes)
    shipped = catalog.shipped()
    for name in sorted({name for name, version in packages if version != shipped[name]}):
        say(f"The archive helps only with {catalog.describe(name, shipped[name])}.")
    rust.install_target()
    return Backends(shop, rust)


def build(backends: Backends, name: str, version: str, result: Path) -> None:
    source = backends.directory / f"{name}-{version}"
    manifest = prepare_source(backends, name, version, source)
    libraries = cryptography.libraries(backends.shop) if name == cryptography.NAME else Libraries()
    licenses = result / "licenses"
    backends.rust.write_licenses(manifest, licenses)
    for file, path in libraries.licenses.items():
        shutil.copyfile(path, licenses / file)
    with suggesting_another_version(name, version):
        (licenses / f"{name}.txt").write_bytes(distributions.license_text(source))
        distributions.extract_modules(backends.wheel(source, libraries), catalog.PACKAGES[name].modules, result / "modules")
    shutil.rmtree(source)


def prepare_source(backends: Backends, name: str, version: str, source: Path) -> Path:
    """Unpacks and edits the package, downloads its crates, and returns its Cargo.toml."""
    archive = distributions.download(backends, name, version)
    with suggesting_another_version(name, version):
        distributions.unpack(archive, source)
        manifest = distributions.isolate_workspace(source)
        if name == cryptography.NAME:
            cryptography.remove_cffi(source, version)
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


if __name__ == "__main__":
    parser = arguments(__doc__)
    parser.add_argument("requirements", nargs="+", metavar="NAME==VERSION")
    options = parser.parse_args()
    main(", ".join(options.requirements), lambda: build_all(options.work, options.to, options.requirements))
