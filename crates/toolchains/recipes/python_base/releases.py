"""Files from releases of CPython, which neither pip nor cargo can download.

The permanent source is python.org. A package manager of the machine is asked first, because it may have a mirror that works without
access to the Internet. Every source is verified against a pinned checksum.
"""

import hashlib
import http.client
import io
import shutil
import tarfile
import urllib.request
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from ..workshop import BuildError, Workshop, digest, emptied, write_if_changed
from ..workshop.report import GO_ONLINE
from ..workshop.steps import wrong_checksum

UPSTREAM = "https://www.python.org/ftp/python"
APT_HELPER = Path("/usr/lib/apt/apt-helper")
TIMEOUT_SECONDS = 60

# Fills a directory.
Source = Callable[[Path], None]


@dataclass(frozen=True)
class Release:
    version: str
    # The SHA-256 of `Python-VERSION.tar.xz`.
    checksum: str
    # The prefixes of the files that are unpacked.
    parts: tuple[str, ...]

    @property
    def series(self) -> str:
        return self.version.rpartition(".")[0]


def fetch(shop: Workshop, release: Release, mirrors: Sequence[Source]) -> Path:
    """Returns a directory with the parts of `release`, from the first source that works."""

    def fill(directory: Path) -> None:
        failures = []
        sources: list[Source] = [*mirrors, partial(download, release)]
        for source in sources:
            try:
                return source(emptied(directory))
            except BuildError as error:
                failures.append(str(error))
        raise BuildError("\n  ".join([f"CPython {release.version} cannot be downloaded:", *failures]), GO_ONLINE)

    return shop.directory(f"cpython-{release.version}", [repr(release)], fill)


def download(release: Release, directory: Path) -> None:
    url = f"{UPSTREAM}/{release.version}/Python-{release.version}.tar.xz"
    try:
        with urllib.request.urlopen(url, timeout=TIMEOUT_SECONDS) as response:
            archive = response.read()
    except (OSError, http.client.HTTPException) as error:
        raise BuildError(f"{url}: {error}") from None
    unpack(release, archive, directory)


def unpack(release: Release, archive: bytes, directory: Path) -> None:
    if hashlib.sha256(archive).hexdigest() != release.checksum:
        raise wrong_checksum(f"CPython {release.version}")
    try:
        with tarfile.open(fileobj=io.BytesIO(archive), mode="r:xz") as members:
            for member in members:
                name = member.name.partition("/")[2]
                if name.startswith(release.parts) and (content := members.extractfile(member)):
                    write_if_changed(directory / name, content.read())
    except tarfile.CompressionError:
        raise BuildError("this Python lacks the module `lzma`; put a Python that has it first on the PATH") from None


def debian(shop: Workshop, release: Release) -> list[Source]:
    """Debian keeps the unmodified upstream archive under a name without a Debian revision."""

    def fill(directory: Path) -> None:
        repositories = shop.run("apt-get", "indextargets", "--no-release-info", "--format", "$(REPO_URI)").split()
        mirror = next((uri for uri in repositories if uri.endswith(("/debian/", "/debian.list/"))), None)
        if mirror is None:
            raise BuildError("apt has no mirror of Debian")
        package = f"python{release.series}"
        file = directory / f"{package}_{release.version}.orig.tar.xz"
        shop.run(APT_HELPER, "download-file", f"{mirror}pool/main/p/{package}/{file.name}", file)
        unpack(release, file.read_bytes(), directory)
        file.unlink()

    return [fill] if APT_HELPER.is_file() and shutil.which("apt-get") else []


def conda_headers(shop: Workshop, release: Release, headers_digest: str) -> list[Source]:
    """conda-forge installs `Include/` unmodified, so the digest of the headers holds for all its builds of a release."""

    def fill(directory: Path) -> None:
        root = directory / "conda"
        options = ["--yes", "--quiet", "--no-deps", "--platform=linux-64", "--channel=conda-forge"]
        package = f"python={release.version}=*_cp{release.series.replace('.', '')}"
        variables = {"MAMBA_ADD_PIP_AS_PYTHON_DEPENDENCY": "false", "MAMBA_REGISTER_ENVS": "false"}
        shop.run("micromamba", "create", *options, "--root-prefix", root, "--prefix", root / "python", package, variables=variables)
        shutil.copytree(root / f"python/include/python{release.series}", directory / "Include", ignore=shutil.ignore_patterns("pyconfig.h"))
        shutil.rmtree(root)
        if digest([directory / "Include"]) != headers_digest:
            raise wrong_checksum(package)

    return [fill] if shutil.which("micromamba") else []
