"""Builds the extension modules that the CPython of componentize-py lacks, as `modules/` and `licenses/`."""

import shutil
from pathlib import Path

from ..workshop import Rust, Workshop, Zig, announce, arguments, emptied, main, require, say
from . import cpython, openssl, sqlite
from .libraries import C_FLAGS, SUFFIX, definitions, imports, link

WHAT = "the base modules for Python (OpenSSL, ssl, hashlib and SQLite)"
HERE = Path(__file__).parent
MODULES = {"_shoal": "shoal.c", "_ssl": "Modules/_ssl.c", "_hashlib": "Modules/_hashopenssl.c"}


def build(work: Path, result: Path) -> None:
    shop = Workshop(work)
    shop.publish("python-base", result, lambda directory: fill(shop, directory))


def prepare(shop: Workshop) -> Rust:
    """Checks the tools and announces the build."""
    require("cargo", "rustc", *openssl.TOOLS)
    rust = Rust(shop)
    megabytes = rust.megabytes() + Zig.megabytes(shop) + cpython.MEGABYTES + openssl.MEGABYTES + sqlite.MEGABYTES
    announce(WHAT, megabytes=megabytes, minutes=1 if openssl.is_built(shop) else 1 + openssl.MINUTES)
    rust.install_target()
    return rust


def fill(shop: Workshop, result: Path) -> None:
    rust = prepare(shop)
    # The downloads come first, so that a machine without access fails before the long compilation.
    zig = Zig(shop)
    headers = cpython.headers(shop)
    sources = emptied(shop.work / "python-base")
    cpython.copy_modules(shop, sources)
    database = sqlite.build(shop)
    ssl = openssl.build(shop)

    say("  python-modules")
    (sources / "Modules/error_names.h").write_text(cpython.error_names(ssl / "include"))
    for name in ["files.c", "shoal.c", "sqlite_files.c", "include/error_number.h", "include/keywords.h", "include/sqlite_platform.h"]:
        shutil.copy(HERE / name, sources)

    def compiled(name: str, *flags: str) -> Path:
        internal = [f"-I{headers}/internal", f"-I{ssl}/include", "-includekeywords.h"] if name.startswith("Modules/") else []
        output = (sources / name).with_suffix(".o")
        options = [*C_FLAGS, "-Os", "-fno-strict-overflow", f"-I{headers}", *internal, *flags]
        shop.run(zig.cc, *options, "-c", name, "-o", output, directory=sources)
        return output

    modules = [link(rust, result / f"modules/{name}{SUFFIX}", [compiled(file)], [f"PyInit_{name}"]) for name, file in MODULES.items()]
    # The part of OpenSSL that the modules use. It is named like a module only so that componentize-py finds it.
    archives = [ssl / name for name in openssl.LIBRARIES]
    used = {name for module in modules for name in imports(module)} & {name for archive in archives for name in definitions(archive)}
    link(rust, result / f"modules/_libopenssl{SUFFIX}", [compiled("files.c"), *archives, "--wrap=fopen"], used)

    parts = ["sqlite_files.c", *sorted(f"Modules/_sqlite/{file.name}" for file in sources.glob("Modules/_sqlite/*.c"))]
    objects = [database / "sqlite3.o", *(compiled(name, f"-I{database}", *cpython.SQLITE_FLAGS) for name in parts)]
    wraps = [f"--wrap={name}" for name in sqlite.WRAPPED]
    link(rust, result / f"modules/_shoal_sqlite3{SUFFIX}", [*objects, *wraps], ["PyInit__shoal_sqlite3"])

    licenses = emptied(result / "licenses")
    shutil.copyfile(sources / "LICENSE", licenses / "cpython.txt")
    shutil.copyfile(ssl / "LICENSE.txt", licenses / "openssl.txt")
    zig.write_libc_license(licenses)
    rust.write_library_license(licenses)


if __name__ == "__main__":
    options = arguments(__doc__).parse_args()
    main(WHAT, lambda: build(options.work, options.to))
