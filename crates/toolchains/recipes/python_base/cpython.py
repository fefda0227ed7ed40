"""The parts in C: `_ssl` and `_hashlib` of CPython, and the sources in this directory."""

from pathlib import Path

import openssl
from workshop import C_FLAGS, CLANG, HERE, PYTHON_HEADERS, WORK, apt, emptied, run, step, unpack

# Debian's stable release has no CPython 3.14, and the sources in its other suites do not stay.
VERSION = "3.13.5"
SOURCE_PACKAGE = f"python3.13={VERSION}-2+deb13u5"
DEBIAN_PATCHES = ["issue127330.diff", "ssl-sni-crash.patch", "ssl-reference-leak.patch"]

DIRECTORY = WORK / "cpython"
DOWNLOADS = WORK / "downloads/cpython"
PATCH = HERE / "patches/cpython.patch"
KEYWORDS = HERE / "include/keywords.h"


def prepare() -> None:
    step("cpython-download", [SOURCE_PACKAGE], lambda: apt("source", "--download-only", SOURCE_PACKAGE, directory=emptied(DOWNLOADS)))
    step("cpython-source", [SOURCE_PACKAGE, *DEBIAN_PATCHES, PATCH], unpack_source)


def unpack_source() -> None:
    run("tar", "--extract", "--file", next(DOWNLOADS.glob("*.debian.tar.xz")), directory=DOWNLOADS)
    patches = [DOWNLOADS / "debian/patches" / name for name in DEBIAN_PATCHES]
    unpack(next(DOWNLOADS.glob("*.orig.tar.xz")), DIRECTORY, [*patches, PATCH])


def compile_module(name: str) -> Path:
    """Compiles a file in CPython's `Modules`."""
    headers = [f"-I{PYTHON_HEADERS}/internal", f"-I{openssl.DIRECTORY}/include", f"-include{KEYWORDS}"]
    return compile_file(DIRECTORY / "Modules" / name, *headers, "-Wno-deprecated-declarations", "-Wno-macro-redefined")


def compile_file(source: Path, *options: str) -> Path:
    result = WORK / "objects" / f"{source.stem}.o"
    result.parent.mkdir(exist_ok=True)
    flags = [*C_FLAGS, "-Os", "-fno-strict-overflow", f"-I{PYTHON_HEADERS}", *options]
    stamps = [WORK / "stamps" / name for name in ["python-headers", "openssl-source", "cpython-source"]]
    step(result.name, [source, KEYWORDS, *flags, *stamps], lambda: run(CLANG, *flags, "-c", source, "-o", result))
    return result
