"""The libraries of lxml: libxml2, libxslt with EXSLT, and zlib."""

import re
import shutil
from collections.abc import Container, Mapping
from pathlib import Path

from ..workshop import write_if_changed
from . import imaging, tarballs
from .c_libraries import SOURCES, Toolchain

XML = tarballs.Tarball(
    "libxml2",
    "2.15.4",
    upstream="https://download.gnome.org/sources/libxml2/2.15/libxml2-2.15.4.tar.xz",
    debian="libx/libxml2/libxml2_2.15.4+dfsg.orig.tar.xz",
    files=r"Copyright|\w+\.[ch]|codegen/\w+\.inc|include/\w+/\w+\.h(\.in)?",
    digest="313789c13e2b6c42c167fdc6374b79ee43f17d4fdc9a2240d1d9be5f48063420",
)
XSLT = tarballs.Tarball(
    "libxslt",
    "1.1.45",
    upstream="https://download.gnome.org/sources/libxslt/1.1/libxslt-1.1.45.tar.xz",
    debian="libx/libxslt/libxslt_1.1.45.orig.tar.xz",
    files=r"Copyright|libe?xslt/\w+\.(c|h|h\.in)",
    digest="cad93e1aa6cae5d311f18b38e8f8d261aa59d43b4c4467fbaecaef090d6b36a8",
)
EXSLT_VERSION = "0.8.25"
ICONV = SOURCES / "iconv.c"

XML_FILES = (
    "HTMLparser HTMLtree SAX2 buf c14n catalog chvalid debugXML dict encoding entities error globals hash list parser parserInternals"
    " pattern relaxng schematron threads tree uri valid xinclude xlink xmlIO xmlmemory xmlreader xmlregexp xmlsave xmlschemas"
    " xmlschemastypes xmlstring xmlwriter xpath xpointer"
).split()

# All other options are on, as in lxml's wheels.
DISABLED = "CRYPTO DEBUGGER HTTP ICU MODULES THREADS THREAD_ALLOC TRIO XSLT_DEBUG".split()

# The results of `configure`.
FEATURES = (
    "CLOCK_GETTIME DECL_GETENTROPY GETTIMEOFDAY GMTIME_R LOCALTIME_R SNPRINTF STAT SYS_STAT_H SYS_TIME_H SYS_TYPES_H UNISTD_H VSNPRINTF"
).split()

# `iconv.c` and `system.c` have these functions. WASI's headers do not declare `dup`.
ADDITIONS = '#define XML_SYSCONFDIR "/etc"\n#define iconv exact_iconv\nint dup(int descriptor);\n'

CONFIG_PROGRAM = """#!/bin/sh
case "$1" in
--cflags) echo "-I${{0%/bin/*}}/include" ;;
--libs) echo "-L${{0%/bin/*}}/lib" ;;
--version) echo {version} ;;
esac
"""


def build(tools: Toolchain) -> Path:
    return tools.library("libxml", [Path(__file__), ICONV, *imaging.ZLIB], lambda result: fill(tools, result))


def fill(tools: Toolchain, result: Path) -> None:
    xml, xslt, zlib = XML.fetch(tools.shop), XSLT.fetch(tools.shop), tools.rust.crate(*imaging.ZLIB) / "src/zlib"
    include, private = result / "include", result / "private"
    for name in ("zconf.h", "zlib.h"):
        shutil.copy(zlib / name, include)
    install_headers(xml / "include/libxml", include, XML.version)
    install_headers(xslt / "libxslt", include, XSLT.version)
    install_headers(xslt / "libexslt", include, EXSLT_VERSION)
    write_if_changed(private / "config.h", "".join(f"#define HAVE_{name} 1\n" for name in FEATURES) + ADDITIONS)

    flags = ["-Os", "-fvisibility=hidden", "-DHAVE_UNISTD_H", f"-I{private}", f"-I{include}", f"-I{xml}/include"]
    tools.archive(result / "lib/libz.a", sorted(zlib.glob("*.c")), flags)
    tools.archive(result / "lib/libxml2.a", [ICONV, *(xml / f"{name}.c" for name in XML_FILES)], flags)
    for name in ("libxslt", "libexslt"):
        tools.archive(result / f"lib/{name}.a", sorted((xslt / name).glob("*.c")), flags)
    shutil.rmtree(private)

    for name, version in [("xml2", XML.version), ("xslt", XSLT.version)]:
        write_if_changed(result / f"bin/{name}-config", CONFIG_PROGRAM.format(version=version))
        (result / f"bin/{name}-config").chmod(0o755)
    for name, file in [("libxml2", xml / "Copyright"), ("libxslt", xslt / "Copyright"), ("zlib", zlib / "LICENSE")]:
        shutil.copyfile(file, result / f"licenses/{name}.txt")


def install_headers(source: Path, include: Path, version: str) -> None:
    major, minor, patch = map(int, version.split("."))
    values = {"VERSION": version, "VERSION_NUMBER": str(major * 10_000 + minor * 100 + patch)}
    for file in source.glob("*.h"):
        write_if_changed(include / source.name / file.name, file.read_bytes())
    for file in source.glob("*.h.in"):
        write_if_changed(include / source.name / file.stem, configured(file.read_text("utf-8"), values, DISABLED))


def configured(template: str, values: Mapping[str, str], disabled: Container[str]) -> str:
    """Replaces `@WITH_OPTION@` with 0 or 1, and `@NAME@` or `@LIBRARY_NAME@` with its value or with nothing."""

    def value(match: re.Match[str]) -> str:
        return str(int(match[2] not in disabled)) if match[1] == "WITH_" else values.get(match[2], "")

    return re.sub(r"@(WITH_|LIB[A-Z]+_|)(\w+)@", value, template)
