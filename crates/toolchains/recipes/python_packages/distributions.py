"""Downloads and unpacks source distributions, and takes the modules out of wheels."""

import hashlib
import re
import tarfile
import zipfile
from collections.abc import Sequence
from pathlib import Path, PurePosixPath

from ..python_base.libraries import SUFFIX
from ..workshop import BuildError, emptied, write_if_changed
from ..workshop.steps import wrong_checksum
from . import catalog
from .backend import HERE, Backends

# The header of a core module, whose first section is the custom section for dynamic linking.
SHARED_LIBRARY = re.compile(rb"\x00asm\x01\x00\x00\x00\x00.{1,5}\x08dylink\.0", re.DOTALL)


class Unbuildable(BuildError):
    """The cause is the source of the package, so another attempt would fail too."""


def download(backends: Backends, name: str, version: str, locked: Sequence[str] = ()) -> Path:
    """`locked` has the SHA-256 of the files that the project allows for this release. No code of the package runs."""

    def fill(directory: Path) -> None:
        try:
            backends.shop.run(backends.python, "-I", HERE / "fetch.py", f"{name}=={version}", directory=directory, downloads=True)
        except BuildError as error:
            raise explain_download(error, name, version) from None
        if not any(directory.glob("*.tar.gz")):
            raise unbuildable("the source distribution is not a .tar.gz file", name, version)
        verify(directory)

    def verify(directory: Path) -> Path:
        archive = next(directory.glob("*.tar.gz"))
        checksum = hashlib.sha256(archive.read_bytes()).hexdigest()
        if "--hash" in requirement and not requirement.endswith(checksum):
            raise wrong_checksum(f"{name} {version}")
        if locked and checksum not in locked:
            raise BuildError(f"the project does not lock {archive.name}", f"If you trust the file, add its hash sha256:{checksum}.")
        return archive

    requirement = catalog.requirement(name, version)
    return verify(backends.shop.directory(f"{name}-{version}-source", [requirement], fill))


def explain_download(error: BuildError, name: str, version: str) -> BuildError:
    """Tells a failure of the network from the other reasons why pip fails."""
    output = str(error)
    if "Expected sha256" in output or "DO NOT MATCH THE HASHES" in output:
        return wrong_checksum(f"{name} {version}")
    # An index with only wheels also lists no versions, but then no connection has failed.
    if "(from versions: " in output and not re.search("Retrying|Could not fetch URL", output):
        return unbuildable(f"the package index has no source distribution of {name} {version}", name, version)
    return error


def unbuildable(cause: str, name: str, version: str) -> BuildError:
    """If the version is known to work, the cause is on this machine, and another version would not help."""
    if name not in catalog.PACKAGES:
        return Unbuildable(cause, "Use a package of pure Python, or run the program behind an `upstream`.")
    if catalog.nearest(name, version) == version:
        return BuildError(cause)
    return Unbuildable(cause, f"Use another version: {catalog.alternative(name, version)}.")


def unpack(archive: Path, directory: Path) -> None:
    """Writes the regular files with the current time.

    Cargo then always compiles the package's own crates. All versions of a package have the same output file in the target directory.
    """
    emptied(directory)
    with tarfile.open(archive) as members:
        for member in members:
            parts = PurePosixPath(member.name).parts[1:]
            if ".." in parts:
                raise BuildError(f"{archive.name} has a file outside its directory: {member.name}")
            if member.isfile() and (content := members.extractfile(member)):
                path = directory.joinpath(*parts)
                write_if_changed(path, content.read())
                path.chmod(0o755 if member.mode & 0o100 else 0o644)


def isolate_workspace(source: Path) -> Path:
    """Returns the topmost manifest, preferably beside a lock file, and keeps cargo from looking for a workspace above it."""
    files = list(source.rglob("Cargo.lock")) or list(source.rglob("Cargo.toml"))
    if not files:
        raise BuildError("the source distribution has no Cargo.toml")
    manifest = min(files, key=lambda path: (len(path.parts), path)).with_name("Cargo.toml")
    text = manifest.read_text("utf-8")
    if not re.search(r"^\[workspace[].]", text, re.MULTILINE):
        manifest.write_text(f"{text}\n[workspace]\n", "utf-8")
    return manifest


def extract_modules(wheel: Path, expected: Sequence[str], directory: Path) -> None:
    """Writes the extension modules with the suffix of the engine. Backends choose other suffixes, such as `.abi3.so`."""
    with zipfile.ZipFile(wheel) as files:
        modules = {name.partition(".")[0].replace("/", "."): files.read(name) for name in files.namelist() if name.endswith(".so")}
    if not modules:
        raise BuildError(f"{wheel.name} has no extension module")
    if expected and set(modules) != set(expected):
        raise BuildError(f"{wheel.name} has the extension modules {sorted(modules)}, and the recipe expects {sorted(expected)}")
    for module, code in modules.items():
        if not SHARED_LIBRARY.match(code):
            raise BuildError(f"{module} was not built as a shared library for WebAssembly")
        write_if_changed(directory / (module.replace(".", "/") + SUFFIX), code)


def license_text(source: Path) -> bytes:
    """The distinct license files of the package and of its own crates."""
    texts = dict.fromkeys(path.read_bytes() for path in sorted(source.rglob("LICEN[CS]E*")) if path.is_file())
    # The metadata at least names the license.
    return b"\n".join(texts) or (source / "PKG-INFO").read_bytes()
