"""Downloads and unpacks source distributions, and takes the modules out of wheels."""

import re
import tarfile
import zipfile
from collections.abc import Sequence
from pathlib import Path, PurePosixPath

from ..python_base.libraries import SUFFIX
from ..workshop import BuildError, emptied, write_if_changed
from ..workshop.steps import wrong_checksum
from . import catalog
from .backend import Backends, Libraries

# The header of a core module, whose first section is the custom section for dynamic linking.
SHARED_LIBRARY = re.compile(rb"\x00asm\x01\x00\x00\x00\x00.{1,5}\x08dylink\.0", re.DOTALL)


def download(backends: Backends, name: str, version: str) -> Path:
    """pip verifies the checksum, and then asks the backend for the metadata, so it runs in the environment of the build."""
    requirement = catalog.requirement(name, version)

    def fill(directory: Path) -> None:
        (directory / "requirements.txt").write_text(requirement)
        pip = ["-I", "-m", "pip", "--disable-pip-version-check", "--no-input", "--quiet", "download", "--requirement=requirements.txt"]
        options = ["--no-deps", f"--no-binary={name}", "--no-build-isolation", "--ignore-requires-python", "--dest=."]
        variables = backends.variables(Libraries())
        try:
            backends.shop.run(backends.python, *pip, *options, directory=directory, variables=variables, downloads=True)
        except BuildError as error:
            raise explain_download(error, name, version) from None
        if not any(directory.glob("*.tar.gz")):
            raise unbuildable("the source distribution is not a .tar.gz file", name, version)

    return next(backends.shop.directory(f"{name}-{version}-source", [requirement], fill).glob("*.tar.gz"))


def explain_download(error: BuildError, name: str, version: str) -> BuildError:
    """Tells a failure of the network from the other reasons why pip fails."""
    output = str(error)
    if "DO NOT MATCH THE HASHES" in output:
        return wrong_checksum(f"{name} {version}")
    if re.search(r"\(from versions: \d", output):
        return unbuildable(f"the package index has no source distribution of {name} {version}", name, version)
    # maturin downloads crates while it prepares the metadata.
    if re.search("metadata-generation-failed|BackendUnavailable", output) and not re.search("failed to (download|get)|offline", output):
        return unbuildable(output.removeprefix("a download failed: "), name, version)
    return error


def unbuildable(cause: str, name: str, version: str) -> BuildError:
    """If the version is known to work, the cause is on this machine, and another version would not help."""
    if catalog.nearest(name, version) == version:
        return BuildError(cause)
    return BuildError(cause, f"Use another version: {catalog.alternative(name, version)}.")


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
    """Returns the manifest beside the lock file, and keeps cargo from looking for a workspace above it."""
    locks = sorted(source.rglob("Cargo.lock"), key=lambda path: (len(path.parts), path))
    if not locks:
        raise BuildError("the source distribution has no Cargo.lock")
    manifest = locks[0].with_name("Cargo.toml")
    text = manifest.read_text("utf-8")
    if not re.search(r"^\[workspace[].]", text, re.MULTILINE):
        manifest.write_text(f"{text}\n[workspace]\n", "utf-8")
    return manifest


def extract_modules(wheel: Path, expected: Sequence[str], directory: Path) -> None:
    """Writes the extension modules with the suffix of the engine. Backends choose other suffixes, such as `.abi3.so`."""
    with zipfile.ZipFile(wheel) as files:
        modules = {name.partition(".")[0].replace("/", "."): files.read(name) for name in files.namelist() if name.endswith(".so")}
    if set(modules) != set(expected):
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
